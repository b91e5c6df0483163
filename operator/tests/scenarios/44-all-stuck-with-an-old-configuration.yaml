fact: "Servers that do not start are replaced without a leader, because they are in no quorum."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process:
        running: {revision: old, trouble: ImagePullBackOff}
      raftData: present
    demo-server-1:
      process:
        running: {revision: old, trouble: ImagePullBackOff}
      raftData: present
    demo-server-2:
      process:
        running: {revision: old, trouble: ImagePullBackOff}
      raftData: present
expect:
  replaceServer: {server: demo-server-0}
says: "restart demo-server-0"
