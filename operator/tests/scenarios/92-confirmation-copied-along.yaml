fact: "A code that was copied with the spec confirms nothing in a third namespace."
spec: {servers: 3, recovery: {token: move-2d38c0a301}}
observed:
  foreignVolumes: {owner: prod/demo, here: third/demo, servers: [demo-server-1, demo-server-2]}
  servers:
    demo-server-1: {raftData: present}
    demo-server-2: {raftData: present}
expect:
  stalled: {foreignVolumes: {from: prod/demo, voter: demo-server-1, cloneCode: clone-ec9e5ce973, moveCode: move-ec9e5ce973}}
says: "no agent starts"
