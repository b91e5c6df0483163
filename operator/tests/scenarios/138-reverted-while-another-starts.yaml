fact: "A server with a reverted change is not reported while another one is starting."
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
        running: {uptimeSeconds: 2}
      raftData: present
    demo-server-2:
      process:
        running: {revision: reverted, uptimeSeconds: 60, unready: true}
      answers: *follower
expect:
  wait: {answer: demo-server-1}
says: "demo-server-1 does not respond"
