fact: "A move is confirmed with another code."
spec: {servers: 3, recovery: {token: move-2d38c0a301}}
observed:
  foreignVolumes: {owner: prod/demo, here: drill/demo, servers: [demo-server-1, demo-server-2]}
  servers:
    demo-server-1: {raftData: present}
    demo-server-2: {raftData: present}
expect:
  moveVolumes: {from: prod/demo}
says: "take over the cluster"
