fact: "Servers that refuse their data are left alone: nothing else tells whose it is."
spec: {servers: 3}
observed:
  foreignVolumes: {owner: prod/demo, here: drill/demo, servers: [demo-server-1, demo-server-2], refused: true}
  servers:
    demo-server-1: {raftData: present, process: {running: {}}}
    demo-server-2: {raftData: present}
expect:
  stalled: {foreignVolumes: {from: prod/demo, voter: demo-server-1, cloneCode: clone-2d38c0a301, moveCode: move-2d38c0a301}}
says: "no agent starts"
