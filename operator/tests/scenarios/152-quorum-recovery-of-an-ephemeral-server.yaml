fact: "Two other servers joined an ephemeral server as voters, and are gone. The confirmed recovery is refused, because it would replace the pod."
spec: {servers: 1, ephemeral: true, recovery: {token: "afeeebcd4e", survivor: demo-server-0}}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process:
        running: {}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          lastLogIndex: 100
          term: 2
          numPeers: 2
          role: leader
          raftId: "7"
          configurationIndex: 12
          lastLogTerm: 2
        members:
        - {name: demo-server-0}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
expect:
  stalled:
    refused:
      step: "recover the quorum: demo-server-0 continues as the only voter, with its log up to 2-100"
      error: "the server is ephemeral, so a new pod would have none of the data; revert any change of the spec, or delete the ConsulCluster and create it again"
says: "a new pod would have none of the data"
skipped:
  report an unrepairable problem: "would lose the data"
