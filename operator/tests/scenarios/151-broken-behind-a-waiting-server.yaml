fact: "A server that waits for a node does not hide another one that crashes again and again."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0: &pending
      process:
        running: {start: waiting, trouble: Unschedulable}
      raftData: present
    demo-server-1:
      process:
        running: {start: failing, trouble: CrashLoopBackOff}
      raftData: present
    demo-server-2: *pending
expect:
  stalled:
    stuck: {agent: demo-server-1, error: CrashLoopBackOff}
says: "stalled: demo-server-1 does not start"
