fact: "Without a leader, the status names the server that a reverted change keeps from voting."
spec: {servers: 3}
observed:
  bootstrap:
    done: &cluster 00000000-0000-0000-0000-00000000000a
  rollout: {abandoned: [demo-server-2]}
  servers:
    demo-server-0:
      process:
        running: {uptimeSeconds: 60}
      answers: &follower
        cluster: *cluster
        notReady: no leader
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-2}]
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1:
      process:
        running: {uptimeSeconds: 60}
      raftData: present
    demo-server-2:
      process:
        running: {revision: reverted, uptimeSeconds: 60, unready: true}
      answers: *follower
expect:
  stalled: {abandoned: {server: demo-server-2}}
says: "demo-server-2 still runs with a change that was reverted: delete its pod"
