fact: "The spec was changed after the servers were started, and they do not start: they get the new configuration."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  hibernation: {servers: 3, wokenRevision: old}
  servers:
    demo-server-0:
      process:
        running: {revision: old, trouble: "Unschedulable: 0/3 nodes are available"}
      raftData: present
    demo-server-1:
      process:
        running: {revision: old, trouble: "Unschedulable: 0/3 nodes are available"}
      raftData: present
    demo-server-2:
      process:
        running: {revision: old, trouble: "Unschedulable: 0/3 nodes are available"}
      raftData: present
expect: endHibernation
says: "spec changes are applied"
