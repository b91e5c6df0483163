fact: "The bootstrap waits until every server has its external address."
spec: {servers: 3, externalAccess: {type: LoadBalancer}}
observed:
  addresses: {missing: no address yet}
expect:
  wait: {address: no address yet}
says: "no address yet"
skipped:
  start the first server: "no external address"
