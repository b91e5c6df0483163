# Pushes metrics to a Datadog agent on this machine. See docs/operate/monitoring.md#push-to-statsd-statsite-or-datadog.
telemetry {
  dogstatsd_addr   = "127.0.0.1:8125"
  dogstatsd_tags   = ["env:production"]
  disable_hostname = true

  # Everything but the timers of HTTP requests.
  prefix_filter = ["-consul.api.http"]
}
