# Joins the servers that the cloud lists. Keep the line of your cloud. See docs/operate/cloud-auto-join.md.
retry_join = [
  "provider=aws tag_key=consul-role tag_value=server",
  "provider=gce tag_value=consul-server zone_pattern=europe-west1-.*",
  "provider=azure subscription_id=00000000-0000-0000-0000-000000000000 tag_name=consul-role tag_value=server",
]
