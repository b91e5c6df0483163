fact: "A change that leaves the first pod unready does not reach a server that has just restarted."
spec: {servers: 3, updatePolicy: {minReadySeconds: 0}}
observed:
  bootstrap:
    done: &cluster 00000000-0000-0000-0000-00000000000a
  rollout:
    workloads:
      servers: {good: {template: old}, wanted: new}
  servers:
    demo-server-0:
      process:
        running: {revision: old}
      answers:
        cluster: *cluster
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members: &members [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: &peers
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1:
      process:
        running: {revision: old, unready: true, uptimeSeconds: 1}
      answers: &follower
        cluster: *cluster
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: *members
        peers: *peers
    demo-server-2:
      process:
        running: {revision: new, uptimeSeconds: 40, unready: true, sidecarProblem: "container log: ErrImagePull"}
      answers: *follower
expect:
  wait:
    trial: {agent: demo-server-2, seconds: 15, problem: "container log: ErrImagePull", deadlineSeconds: 600}
says: "container log: ErrImagePull"
