fact: "A clone starts with the data of the first server that has a volume."
spec: {servers: 3, recovery: {token: clone-2d38c0a301}}
observed:
  foreignVolumes: {owner: prod/demo, here: drill/demo, servers: [demo-server-1, demo-server-2]}
  servers:
    demo-server-1: {raftData: present}
    demo-server-2: {raftData: present}
expect:
  cloneVolumes: {from: prod/demo, voter: demo-server-1}
says: "a new cluster"
