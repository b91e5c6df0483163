# What varies between two runs against the same program.

# IDs
s/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/UUID/g
s/^([A-D] +)[0-9a-f]{8} /\1UUID /

# Indexes, and the ID, size and term of a snapshot
s/((Index|LTime)"?:?|index:?) +[0-9]+/\1 N/
s/^(ID|Size|Term) +[0-9-]+$/\1 N/

# Times
s/[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9:.]+ [-+][0-9]{4} [A-Z]+/TIME/
s/^(Created At:) .*/\1 TIME/
s/rtt: [0-9.]+ ms/rtt: N ms/

# The number of agents that have forwarded a request
s/rpc error making call: //g

# When Consul refuses a snapshot, it sometimes resets the connection before the reason has arrived.
s/^(Error saving snapshot: .*) 500 \(failed to decode response: read tcp .*: connection reset by peer\)$/\1 403 (Permission denied)/

# The width of columns
s/ +/ /g
s/ $//
