fact: "The first server was started without -bootstrap and no server has data: it is stopped and starts with -bootstrap."
spec: {servers: 3}
observed:
  bootstrap:
    reserved: demo-server-0
  servers:
    demo-server-0:
      process:
        running: {}
      raftData: present
      answers:
        raft:
          lastLogIndex: 0
        members: []
expect:
  stopUnformed:
    server: demo-server-0
says: "formed no cluster"
