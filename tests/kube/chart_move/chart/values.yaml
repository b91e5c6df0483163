# The bootstrap token. A token turns on ACLs and TLS.
token: ""
server: {enabled: true}
dns: {enabled: true}
