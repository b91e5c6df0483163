# Pushes metrics to a Datadog agent on this machine. See docs/operate/statsd.md.
telemetry {
  dogstatsd_addr   = "127.0.0.1:8125"
  dogstatsd_tags   = ["env:production"]
  disable_hostname = true

  # Everything but the timers of HTTP requests.
  prefix_filter = ["-consul.api.http"]
}
