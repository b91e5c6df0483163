fact: "Pods that were restored with the volumes are stopped."
spec: {servers: 3}
observed:
  foreignVolumes: {owner: prod/demo, here: drill/demo, servers: [demo-server-1, demo-server-2]}
  servers:
    demo-server-1: {raftData: present, process: {running: {}}}
    demo-server-2: {raftData: present}
expect:
  stopCopies: {from: prod/demo}
says: "stop all agents"
