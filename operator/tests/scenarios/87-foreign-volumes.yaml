fact: "No server starts on the volumes of another ConsulCluster."
spec: {servers: 3}
observed:
  foreignVolumes: {owner: prod/demo, here: drill/demo, servers: [demo-server-1, demo-server-2]}
  servers:
    demo-server-1: {raftData: present}
    demo-server-2: {raftData: present}
expect:
  stalled: {foreignVolumes: {from: prod/demo, voter: demo-server-1, cloneCode: clone-2d38c0a301, moveCode: move-2d38c0a301}}
says: "data of ConsulCluster prod/demo"
