# Records every request to the HTTP API, and keeps up to 15 rotated files. See docs/operate/audit-log.md.
audit {
  enabled = true

  sink "file" {
    type               = "file"
    format             = "json"
    path               = "/var/log/consulcluster-agent/audit.json"
    delivery_guarantee = "best-effort"
    mode               = "0640"
    rotate_duration    = "24h"
    rotate_bytes       = 25165824
    rotate_max_files   = 15
  }
}
