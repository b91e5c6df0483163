# Alert rules. A test checks that the operator or the agent exports every metric of theirs that the rules use. A
# hibernated cluster has no servers because its spec says so, so none of them is missed.
groups:
  - name: consulcluster
    rules:
      - alert: ConsulClusterUnavailable
        expr: operator_cluster_available == 0 unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'ConsulCluster {{ $labels.namespace }}/{{ $labels.cluster }} has no leader with a quorum'
          description: Writes fail. `kubectl consulcluster status` shows which servers are missing and what the operator waits for.
      - alert: ConsulClusterStalled
        expr: operator_cluster_stalled == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'ConsulCluster {{ $labels.namespace }}/{{ $labels.cluster }} needs manual action'
          description: The operator cannot continue on its own. The condition Stalled says why.
      - alert: ConsulClusterNotReady
        expr: operator_cluster_ready == 0 unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'ConsulCluster {{ $labels.namespace }}/{{ $labels.cluster }} has not been ready for 15 minutes'
          description: The condition Ready says which step is next or what the operator waits for.
      - alert: ConsulClusterObjectsNotApplied
        expr: operator_cluster_objects_applied == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Some objects of ConsulCluster {{ $labels.namespace }}/{{ $labels.cluster }} cannot be applied'
          description: The condition ObjectsApplied lists each object and its remedy. The rest of the cluster is still reconciled.
      - alert: ConsulClusterServersMissing
        expr: operator_cluster_ready_servers < operator_cluster_servers unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'ConsulCluster {{ $labels.namespace }}/{{ $labels.cluster }} has {{ $value }} caught-up voters, fewer than spec.servers'
          description: Its failure tolerance is reduced.
      - alert: ConsulClusterQuorumOnOneNode
        expr: operator_cluster_quorum_on_one_node == 1 unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'One node holds a majority of the servers of {{ $labels.namespace }}/{{ $labels.cluster }}'
          description: The quorum is lost if that node fails. The condition Spread names it, and `kubectl consulcluster spread` moves the servers.
      - alert: ConsulClusterQuorumInOneZone
        expr: operator_cluster_quorum_in_one_zone == 1 unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'One zone holds a majority of the servers of {{ $labels.namespace }}/{{ $labels.cluster }}'
          description: The quorum is lost if that zone fails. With nodes in three zones, `kubectl consulcluster spread --zones` moves the servers.
      - alert: ConsulClusterForeignServer
        expr: operator_cluster_foreign_servers > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A server of another cluster is in the gossip pool of {{ $labels.namespace }}/{{ $labels.cluster }}'
          description: It is not added to the voters. Either a second server was started with -bootstrap, or two clusters share a gossip pool.
      - alert: ConsulDivergedHistory
        expr: max by (namespace, cluster) (consul_alarms_diverged_history) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Servers of {{ $labels.namespace }}/{{ $labels.cluster }} have committed different entries'
          description: They reject each other's Raft traffic. The condition Consistent names the server and what to do.
      - alert: ConsulStateMismatch
        expr: max by (namespace, cluster) (consul_alarms_state_mismatch) > 0
        labels: { severity: critical }
        annotations:
          summary: 'The state of a server of {{ $labels.namespace }}/{{ $labels.cluster }} differs from that of the others'
          description: It may return wrong data. The condition Consistent names the server and what to do.
      - alert: ConsulDuplicateIdentity
        expr: max by (namespace, cluster) (consul_alarms_duplicate_identity) > 0
        labels: { severity: warning }
        annotations:
          summary: 'An agent with a duplicate node ID was rejected by {{ $labels.namespace }}/{{ $labels.cluster }}'
          description: An agent was started from a copied data directory. Stop it, or run `agent clone` on the copy. The alarms section of `agent info` has its address.
      - alert: ConsulForeignCluster
        expr: max by (namespace, cluster) (consul_alarms_foreign_cluster) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'An agent of another cluster keeps contacting {{ $labels.namespace }}/{{ $labels.cluster }}'
          description: It is rejected. Correct its retry_join. The alarms section of `agent info` has its address.
      - alert: ConsulDiskStalled
        expr: consul_agent_disk_stalled_seconds > 10
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.cluster }} has not responded for {{ $value | humanizeDuration }}'
          description: A server cannot store writes or votes meanwhile. Check the volume and its storage system. The agent continues when the disk does; a restart does not help.
      - alert: ConsulAgentStuck
        expr: consul_agent_stuck > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.cluster }} makes no progress, although its disk responds'
          description: Its liveness probe fails, and restarts it. Its log says what is stuck; report that as a bug.
      - alert: ConsulServicesNotSynced
        expr: >-
          label_replace(consul_agent_unsynced_acl > 0, "cause", "acl", "", "")
          or label_replace(consul_agent_unsynced_quota > 0, "cause", "quota", "", "")
          or label_replace(consul_agent_unsynced_limit > 0, "cause", "limit", "", "")
          or label_replace(consul_agent_unsynced_unavailable > 0, "cause", "unavailable", "", "")
          or label_replace(consul_agent_unsynced_rejected > 0, "cause", "rejected", "", "")
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.cluster }} cannot sync services or checks to the catalog (cause: {{ $labels.cause }})'
          description: The catalog and DNS may list instances that have failed, or lack healthy ones. `agent status` on that agent names them, and has the remedy.
      - alert: ConsulServicesNotStored
        expr: consul_agent_unstored > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.cluster }} cannot store changes of its services and checks'
          description: It refuses registrations, and a restart may undo recent changes. Free space in its data directory, or make that writable.
      - alert: ConsulStateNearQuota
        expr: consul_state_bytes > 0.75 * consul_state_quota_bytes
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The state of {{ $labels.namespace }}/{{ $labels.cluster }} has more than three quarters of its quota'
          description: '`agent operator usage state` shows what fills it, and `agent top` who writes. Delete that, or give the servers more memory.'
      - alert: ConsulStateFull
        expr: consul_state_bytes >= consul_state_quota_bytes and consul_state_quota_enforced > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }} refuses writes that add data, because its state has reached the quota'
          description: '`agent status` names the largest prefix or service. Delete that, or raise the memory limit or spec.stateQuota.'
      - alert: ConsulProxiesCutOff
        # A proxy without a client agent may be connected to any server, so these are counted for the whole cluster.
        expr: >-
          sum by (namespace, cluster) (consul_xds_proxies_disconnected + consul_xds_proxies_behind) > 0
          or max by (namespace, cluster) (consul_state_agentless_proxies) - sum by (namespace, cluster) (consul_xds_proxies_agentless) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} proxies of {{ $labels.namespace }}/{{ $labels.cluster }} may miss changes, such as new intentions'
          description: '`agent connect proxy-status` lists them. Start their Envoys, repair their connection to the gRPC port, or deregister them.'
      - alert: ConsulProxiesRejectConfig
        expr: sum by (namespace, cluster) (consul_xds_proxies_rejecting) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} proxies of {{ $labels.namespace }}/{{ $labels.cluster }} reject a part of their configuration'
          description: '`agent connect proxy-status` shows what Envoy has rejected. Correct that in the registration or in the config entry.'
      - alert: ConsulProxiesLackPermission
        expr: sum by (namespace, cluster) (consul_xds_proxies_unauthorized) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The tokens of {{ $value }} proxies of {{ $labels.namespace }}/{{ $labels.cluster }} are refused, or lack a permission'
          description: '`agent status` names the permission, and the command that grants it.'
      - alert: ConsulNoFaultTolerance
        expr: consul_autopilot_failure_tolerance == 0 and on (namespace, cluster) operator_cluster_servers > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.cluster }} has no fault tolerance'
          description: According to autopilot, the cluster loses its quorum if one more server fails.
      - alert: ConsulServerNotVoting
        expr: max by (namespace, cluster) (consul_autopilot_servers_not_voting) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} live servers of {{ $labels.namespace }}/{{ $labels.cluster }} are not becoming voters'
          description: They add no failure tolerance. `agent status` names them, and has the remedy.
      - alert: ConsulFollowerFarBehind
        expr: (consul_raft_last_contact_ms > 5000) and (consul_server_isLeader == 0)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'A server of {{ $labels.namespace }}/{{ $labels.cluster }} has had no contact with a leader for {{ $value }} ms'
          description: '{{ $labels.pod }} is partitioned from the leader, or there is no leader.'
      - alert: ConsulLeaderChanges
        expr: changes(consul_raft_term[15m]) > 5
        labels: { severity: warning }
        annotations:
          summary: 'The leader of {{ $labels.namespace }}/{{ $labels.cluster }} changes often'
          description: '{{ $labels.pod }} has seen more than five elections in 15 minutes. Check its disk and its network.'
      # Other claims may have such a name: the last line selects those of clusters.
      - alert: ConsulVolumeFilling
        expr: |-
          label_replace(
            kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+-server-[0-9]+"} / kubelet_volume_stats_capacity_bytes < 0.2
            or
            kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+-server-[0-9]+"} / kubelet_volume_stats_capacity_bytes
            and predict_linear(kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+-server-[0-9]+"}[6h], 86400) < 0,
            "cluster", "$1", "persistentvolumeclaim", "data-(.+)-server-[0-9]+"
          )
          and on (namespace, cluster) operator_cluster_servers
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'The volume {{ $labels.persistentvolumeclaim }} of {{ $labels.namespace }}/{{ $labels.cluster }} has {{ $value | humanizePercentage }} left, or will be full within a day'
          description: Set a larger `spec.storage.size` in the ConsulCluster. The volumes then grow without a restart, if their StorageClass allows it.
      - alert: ConsulVolumeAlmostFull
        expr: |-
          label_replace(
            kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+-server-[0-9]+"} / kubelet_volume_stats_capacity_bytes < 0.05,
            "cluster", "$1", "persistentvolumeclaim", "data-(.+)-server-[0-9]+"
          )
          and on (namespace, cluster) operator_cluster_servers
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The volume {{ $labels.persistentvolumeclaim }} of {{ $labels.namespace }}/{{ $labels.cluster }} has {{ $value | humanizePercentage }} left'
          description: A server with a full volume accepts no writes and cannot be the leader. Set a larger `spec.storage.size` in the ConsulCluster now. The volumes then grow without a restart, if their StorageClass allows it.
      - alert: ConsulCertificatesEnd
        expr: operator_cluster_certificates_end_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: 'Certificates of {{ $labels.namespace }}/{{ $labels.cluster }} expire within a week'
          description: They should have been renewed long before. `.status.security.message` of the ConsulCluster says what the operator waits for, or what is wrong with the Secret that contains them.
      - alert: ConsulBackupFailed
        expr: operator_backup_failures > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The last {{ $value }} snapshots of {{ $labels.namespace }}/{{ $labels.schedule }} failed'
          description: The message of the ConsulSnapshotSchedule says why. Older snapshots are kept until a new one succeeds.
      - alert: ConsulBackupOverdue
        expr: (operator_backup_next_timestamp_seconds > 0) and (time() - operator_backup_next_timestamp_seconds > 3600)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A snapshot of {{ $labels.namespace }}/{{ $labels.schedule }} is overdue by {{ $value | humanizeDuration }}'
          description: It has not started at its scheduled time. The operator may be down.
      - alert: ConsulBackupOld
        expr: (operator_backup_last_success_timestamp_seconds > 0) and (time() - operator_backup_last_success_timestamp_seconds > 172800) unless on (namespace, cluster) operator_cluster_hibernated == 1
        # A cluster that has just woken up takes its next snapshot within ten minutes.
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: 'The last verified snapshot of {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} old'
          description: Silence this alert for schedules that run less than daily.
      - alert: ConsulBackupEncryptionNotChosen
        expr: operator_backup_encryption_chosen == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The snapshots of {{ $labels.namespace }}/{{ $labels.schedule }} hold every secret of the cluster in plain form'
          description: In the ConsulSnapshotSchedule, set `spec.encryption.recipients` to a key from `kubectl consulcluster keygen`, or set `spec.encryption.disabled`.
      - alert: ConsulRestoreTestFailed
        expr: operator_backup_restore_test_failures > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'A snapshot of {{ $labels.namespace }}/{{ $labels.schedule }} could not be restored'
          description: status.restoreTest of the ConsulSnapshotSchedule says why. The Job of the test is kept for its logs.
      - alert: ConsulRestoreTestOld
        # Nine days: the longest minIntervalHours, and two more for a daily schedule. Also if no test has ever succeeded.
        expr: (time() - operator_backup_restore_test_last_success_timestamp_seconds > 777600) and (operator_backup_kept > 0) unless on (namespace, cluster) operator_cluster_hibernated == 1
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: 'No snapshot of {{ $labels.namespace }}/{{ $labels.schedule }} was restored in nine days'
          description: status.restoreTest of the ConsulSnapshotSchedule says why. Silence this alert for schedules that run less than weekly.
      - alert: ConsulCatalogSyncBehind
        expr: operator_catalog_sync_lag_seconds > 60 unless on (namespace, sync) label_replace(operator_cluster_hibernated == 1, "sync", "$1", "cluster", "(.*)")
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The catalog sync {{ $labels.namespace }}/{{ $labels.sync }} ({{ $labels.direction }}) is {{ $value | humanizeDuration }} behind'
          description: Clients may get addresses that are gone. The condition `Ready` of the ConsulCatalogSync has the reason and the remedy.
      - alert: ConsulCatalogSyncServicesFailed
        expr: operator_catalog_sync_failed_services > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} services of the catalog sync {{ $labels.namespace }}/{{ $labels.sync }} could not be fully synced'
          description: '`.status.failures` of the ConsulCatalogSync has the reasons. All other services are synced.'
      - alert: ConsulOperatorErrors
        expr: sum by (reason) (rate(operator_reconcile_errors_total{reason!~"Conflict|Changed"}[10m])) > 0.05
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The operator has repeated errors: {{ $labels.reason }}'
          description: Its log has the details.
      - alert: ConsulOperatorWatchBroken
        expr: sum by (kind) (rate(operator_watch_failures_total[3m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The operator cannot watch objects of the kind {{ $labels.kind }}'
          description: It notices their changes late or not at all. Its log has the error. Check the API server, and that the CRDs and RBAC roles match the operator's version.
      - alert: ConsulOperatorNoLeader
        expr: max(operator_leader) == 0 or absent(operator_leader)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No operator is active
          description: Clusters keep running, but they are not repaired or changed.
