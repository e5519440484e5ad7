# Alerts for Prometheus, described in monitoring.md. Each cluster is one scrape job, whose name begins with
# "raft-node". The tests are in alerts_test.yml.
groups:
  - name: raft-node
    rules:
      - alert: RaftNoLeader
        # Also if no peer answers.
        expr: sum by (job) (up{job=~"raft-node.*"}) unless on (job) max by (job) (raft_has_leader) == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader and accepts no writes"
          description: "{{ $value }} peers answer. `GET /health/ready` of each tells what it lacks."

      - alert: RaftNoQuorumMargin
        # The leader knows best which voters respond.
        expr: >-
          min by (job) (
            raft_voters_reachable - raft_quorum
            and raft_voters_reachable < raft_voters
            and raft_is_leader == 1
          ) <= 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} accepts no writes if one more voter fails"
          description: "Start the voters that do not respond, or replace them. `raft-node status` names them."

      - alert: RaftMemberLags
        expr: max by (job, peer) (raft_peer_lag_seconds) > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.peer }} in {{ $labels.job }} lags by {{ $value | humanizeDuration }}"
          description: "It is down, its disk is full or slow, or it receives a snapshot. `raft-node status` tells why."

      - alert: RaftPinsetsDiffer
        expr: raft_pinset_differs == 1
        labels:
          severity: critical
        annotations:
          summary: "The pinsets of {{ $labels.instance }} and {{ $labels.peer }} differ"
          description: "`raft-node check` shows the pins, and `raft-node check --merge` makes them equal."

      - alert: RaftDiskLow
        expr: raft_disk_is_low == 1 unless raft_disk_is_full == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "Free some space. The next snapshot may not fit."

      - alert: RaftDiskFull
        expr: raft_disk_is_full == 1
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "The peer stops leading and accepting entries. Free some space; it continues by itself."

      - alert: RaftSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(raft_writes_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Writes to the log of {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: "This is the 99th percentile, fsync included. A slow disk delays writes, and elections may follow."

      - alert: PinsFailed
        # By default, peers retry failed pins every 12 minutes.
        expr: ipfscluster_pins_pin_error{job=~"raft-node.*"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} pins failed on {{ $labels.instance }}"
          description: "`raft-node pin status --filter error` lists them with the reasons."

      - alert: PinsWithoutCopy
        expr: max by (job) (ipfscluster_pins_by_copies{copies="none"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} pins in {{ $labels.job }} have no copy"
          description: "`raft-node pin status --filter error,queued` lists them. Keep the IPFS repositories of former members."

      - alert: PinsWithTooFewCopies
        expr: max by (job) (ipfscluster_pins_by_copies{copies="too_few"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} pins in {{ $labels.job }} have too few copies"
          description: "See `raft-node pin status --filter error` and `raft-node pin repair --dry-run`."

      - alert: PinCopiesUnknown
        expr: >-
          max by (job) (ipfscluster_pins_by_copies{copies="unknown"}) > 0
          or min by (job) (ipfscluster_copies_are_stale) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "It is not known whether the pins in {{ $labels.job }} have their copies"
          description: "A holder does not answer, or no member can count. `raft-node status` tells which."

      - alert: CopiesDamaged
        # A member usually heals a copy long before.
        expr: ipfscluster_copies_damaged > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} copies on {{ $labels.instance }} stay damaged"
          description: "Check its disk. `raft-node status` names the pins with a block that no member has."

      - alert: ScrubBehind
        expr: >-
          ipfscluster_scrub_unchecked_pins > 0
          or ipfscluster_scrub_oldest_check_age_seconds > 2 * ipfscluster_scrub_interval_seconds
        for: 2h
        labels:
          severity: warning
        annotations:
          summary: "The scrub of {{ $labels.instance }} does not check all copies in time"
          description: "Its log names pins that it cannot read. Otherwise scrub_interval is too short for its content."

      - alert: IPFSFull
        expr: ipfscluster_ipfs_is_full == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The IPFS daemon of {{ $labels.instance }} is full"
          description: "It reached Datastore.StorageMax, or its disk is full. `raft-node status` tells which."

      - alert: BackgroundTaskFailing
        # A cluster without a leader and a full disk have alerts of their own.
        expr: >-
          ipfscluster_task_is_failing == 1
          unless on (job) max by (job) (raft_has_leader) == 0
          unless on (job, instance) raft_disk_is_full == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The task {{ $labels.task }} keeps failing on {{ $labels.instance }}"
          description: "`raft-node status --verbose` on that peer shows the error."
