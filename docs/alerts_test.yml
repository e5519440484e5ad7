# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: a cluster that works raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="raft-node", instance="a"}', values: "1x80"}
      - {series: 'raft_has_leader{job="raft-node", instance="a"}', values: "1x80"}
      - {series: 'raft_is_leader{job="raft-node", instance="a"}', values: "1x80"}
      - {series: 'raft_voters{job="raft-node", instance="a"}', values: "3x80"}
      - {series: 'raft_quorum{job="raft-node", instance="a"}', values: "2x80"}
      - {series: 'raft_voters_reachable{job="raft-node", instance="a"}', values: "3x80"}
      - {series: 'raft_peer_lag_seconds{job="raft-node", instance="a", peer="B"}', values: "0.01x80"}
      - {series: 'raft_disk_is_full{job="raft-node", instance="a"}', values: "0x80"}
      - {series: 'raft_disk_is_low{job="raft-node", instance="a"}', values: "0x80"}
      - {series: 'raft_pinset_differs{job="raft-node", instance="a", peer="B"}', values: "0x80"}
      - {series: 'ipfscluster_pins_pin_error{job="raft-node", instance="a"}', values: "0x80"}
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="0.1"}', values: "0+10x80"}
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="+Inf"}', values: "0+10x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="complete"}', values: "9x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="new"}', values: "2x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="too_few"}', values: "0x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="none"}', values: "0x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="unknown"}', values: "0x80"}
      - {series: 'ipfscluster_copies_are_stale{job="raft-node", instance="a"}', values: "0x80"}
      - {series: 'ipfscluster_copies_are_stale{job="raft-node", instance="b"}', values: "1x80"}
      - {series: 'ipfscluster_ipfs_is_full{job="raft-node", instance="a"}', values: "0x80"}
      - {series: 'ipfscluster_copies_damaged{job="raft-node", instance="a"}', values: "0 1 1 0x77"}
    alert_rule_test:
      - {eval_time: 19m, alertname: CopiesDamaged}
      - {eval_time: 19m, alertname: PinsWithoutCopy}
      - {eval_time: 19m, alertname: PinsWithTooFewCopies}
      - {eval_time: 19m, alertname: PinCopiesUnknown}
      - {eval_time: 19m, alertname: IPFSFull}
      - {eval_time: 19m, alertname: RaftNoLeader}
      - {eval_time: 19m, alertname: RaftNoQuorumMargin}
      - {eval_time: 19m, alertname: RaftMemberLags}
      - {eval_time: 19m, alertname: RaftPinsetsDiffer}
      - {eval_time: 19m, alertname: RaftDiskLow}
      - {eval_time: 19m, alertname: RaftDiskFull}
      - {eval_time: 19m, alertname: RaftSlowDisk}
      - {eval_time: 19m, alertname: PinsFailed}

  - name: the peers know no leader
    interval: 15s
    input_series:
      - {series: 'up{job="raft-node", instance="a"}', values: "1x8"}
      - {series: 'up{job="raft-node", instance="b"}', values: "0x8"}
      - {series: 'raft_has_leader{job="raft-node", instance="a"}', values: "1 1 0x6"}
    alert_rule_test:
      - {eval_time: 30s, alertname: RaftNoLeader}  # An election may take this long.
      - eval_time: 1m
        alertname: RaftNoLeader
        exp_alerts:
          - exp_labels: {job: raft-node, severity: critical}
            exp_annotations:
              summary: raft-node has no leader and accepts no writes
              description: 1 peers answer. `GET /health/ready` of each tells what it lacks.

  - name: no peer answers
    interval: 15s
    input_series:
      - {series: 'up{job="raft-node", instance="a"}', values: "0x8"}
    alert_rule_test:
      - eval_time: 1m
        alertname: RaftNoLeader
        exp_alerts:
          - exp_labels: {job: raft-node, severity: critical}
            exp_annotations:
              summary: raft-node has no leader and accepts no writes
              description: 0 peers answer. `GET /health/ready` of each tells what it lacks.

  - name: one of three voters is down
    interval: 15s
    input_series:
      - {series: 'raft_is_leader{job="raft-node", instance="a"}', values: "1x8"}
      - {series: 'raft_voters{job="raft-node", instance="a"}', values: "3x8"}
      - {series: 'raft_quorum{job="raft-node", instance="a"}', values: "2x8"}
      - {series: 'raft_voters_reachable{job="raft-node", instance="a"}', values: "2x8"}
    alert_rule_test:
      - eval_time: 2m
        alertname: RaftNoQuorumMargin
        exp_alerts:
          - exp_labels: {job: raft-node, severity: critical}
            exp_annotations:
              summary: raft-node accepts no writes if one more voter fails
              description: Start the voters that do not respond, or replace them. `raft-node status` names them.

  - name: one of five voters is down, and a follower reaches nobody
    interval: 15s
    input_series:
      - {series: 'raft_is_leader{job="raft-node", instance="a"}', values: "1x8"}
      - {series: 'raft_voters{job="raft-node", instance="a"}', values: "5x8"}
      - {series: 'raft_quorum{job="raft-node", instance="a"}', values: "3x8"}
      - {series: 'raft_voters_reachable{job="raft-node", instance="a"}', values: "4x8"}
      - {series: 'raft_is_leader{job="raft-node", instance="b"}', values: "0x8"}
      - {series: 'raft_voters{job="raft-node", instance="b"}', values: "5x8"}
      - {series: 'raft_quorum{job="raft-node", instance="b"}', values: "3x8"}
      - {series: 'raft_voters_reachable{job="raft-node", instance="b"}', values: "1x8"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftNoQuorumMargin}

  - name: two peers that both work have no margin, and that is no fault
    interval: 15s
    input_series:
      - {series: 'raft_is_leader{job="raft-node", instance="a"}', values: "1x8"}
      - {series: 'raft_voters{job="raft-node", instance="a"}', values: "2x8"}
      - {series: 'raft_quorum{job="raft-node", instance="a"}', values: "2x8"}
      - {series: 'raft_voters_reachable{job="raft-node", instance="a"}', values: "2x8"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftNoQuorumMargin}

  - name: a member lags
    interval: 15s
    input_series:
      - {series: 'raft_peer_lag_seconds{job="raft-node", instance="a", peer="B"}', values: "0+15x8"}
      - {series: 'raft_peer_lag_seconds{job="raft-node", instance="a", peer="C"}', values: "0x8"}
    alert_rule_test:
      - eval_time: 2m
        alertname: RaftMemberLags
        exp_alerts:
          - exp_labels: {job: raft-node, peer: B, severity: warning}
            exp_annotations:
              summary: B in raft-node lags by 2m 0s
              description: It is down, its disk is full or slow, or it receives a snapshot. `raft-node status` tells why.

  - name: two pinsets differ, and are merged
    interval: 15s
    input_series:
      - {series: 'raft_pinset_differs{job="raft-node", instance="a", peer="B"}', values: "0x8"}
      - {series: 'raft_pinset_differs{job="raft-node", instance="a", peer="C"}', values: "0 1x3 0x3"}
    alert_rule_test:
      - eval_time: 15s
        alertname: RaftPinsetsDiffer
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, peer: C, severity: critical}
            exp_annotations:
              summary: The pinsets of a and C differ
              description: "`raft-node check` shows the pins, and `raft-node check --merge` makes them equal."
      - {eval_time: 90s, alertname: RaftPinsetsDiffer}

  - name: a disk is nearly full, and then full
    interval: 1m
    input_series:
      - {series: 'raft_disk_is_low{job="raft-node", instance="a"}', values: "1x10"}
      - {series: 'raft_disk_is_full{job="raft-node", instance="a"}', values: "0x7 1x2"}
    alert_rule_test:
      - {eval_time: 4m, alertname: RaftDiskLow}
      - eval_time: 6m
        alertname: RaftDiskLow
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: warning}
            exp_annotations:
              summary: The disk of a is nearly full
              description: Free some space. The next snapshot may not fit.
      - {eval_time: 9m, alertname: RaftDiskLow}

  - name: a disk is full
    interval: 15s
    input_series:
      - {series: 'raft_disk_is_full{job="raft-node", instance="a"}', values: "0 1x8"}
    alert_rule_test:
      - eval_time: 15s
        alertname: RaftDiskFull
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: critical}
            exp_annotations:
              summary: The disk of a is full
              description: The peer stops leading and accepting entries. Free some space; it continues by itself.

  - name: two of a hundred writes take longer than 0.25 s
    interval: 15s
    input_series:
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="0.1"}', values: "0+98x60"}
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="0.25"}', values: "0+98x60"}
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="0.5"}', values: "0+100x60"}
      - {series: 'raft_writes_seconds_bucket{job="raft-node", instance="a", le="+Inf"}', values: "0+100x60"}
    alert_rule_test:
      - eval_time: 12m
        alertname: RaftSlowDisk
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: warning}
            exp_annotations:
              summary: Writes to the log of a take 375ms
              description: This is the 99th percentile, fsync included. A slow disk delays writes, and elections may follow.

  - name: pins failed
    interval: 15s
    input_series:
      - {series: 'ipfscluster_pins_pin_error{job="raft-node", instance="a"}', values: "3x80"}
    alert_rule_test:
      - {eval_time: 10m, alertname: PinsFailed}
      - eval_time: 16m
        alertname: PinsFailed
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: warning}
            exp_annotations:
              summary: 3 pins failed on a
              description: "`raft-node pin status --filter error` lists them with the reasons."

  - name: two peers report the same pins without a copy
    interval: 15s
    input_series:
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="none"}', values: "3x80"}
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="b", copies="none"}', values: "3x80"}
    alert_rule_test:
      - {eval_time: 1m, alertname: PinsWithoutCopy}
      - eval_time: 2m
        alertname: PinsWithoutCopy
        exp_alerts:
          - exp_labels: {job: raft-node, severity: critical}
            exp_annotations:
              summary: "3 pins in raft-node have no copy"
              description: "`raft-node pin status --filter error,queued` lists them. Keep the IPFS repositories of former members."

  - name: pins have too few copies
    interval: 15s
    input_series:
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="too_few"}', values: "3x80"}
    alert_rule_test:
      - {eval_time: 14m, alertname: PinsWithTooFewCopies}
      - eval_time: 15m
        alertname: PinsWithTooFewCopies
        exp_alerts:
          - exp_labels: {job: raft-node, severity: warning}
            exp_annotations:
              summary: "3 pins in raft-node have too few copies"
              description: "See `raft-node pin status --filter error` and `raft-node pin repair --dry-run`."

  - name: a holder does not tell what it stores
    interval: 15s
    input_series:
      - {series: 'ipfscluster_pins_by_copies{job="raft-node", instance="a", copies="unknown"}', values: "3x80"}
      - {series: 'ipfscluster_copies_are_stale{job="raft-node", instance="a"}', values: "0x80"}
    alert_rule_test:
      - {eval_time: 14m, alertname: PinCopiesUnknown}
      - eval_time: 15m
        alertname: PinCopiesUnknown
        exp_alerts:
          - exp_labels: {job: raft-node, severity: warning}
            exp_annotations:
              summary: "It is not known whether the pins in raft-node have their copies"
              description: "A holder does not answer, or no member can count. `raft-node status` tells which."

  - name: no peer has current counts
    interval: 15s
    input_series:
      - {series: 'ipfscluster_copies_are_stale{job="raft-node", instance="a"}', values: "1x80"}
    alert_rule_test:
      - {eval_time: 14m, alertname: PinCopiesUnknown}
      - eval_time: 15m
        alertname: PinCopiesUnknown
        exp_alerts:
          - exp_labels: {job: raft-node, severity: warning}
            exp_annotations:
              summary: "It is not known whether the pins in raft-node have their copies"
              description: "A holder does not answer, or no member can count. `raft-node status` tells which."

  - name: an IPFS daemon is full
    interval: 15s
    input_series:
      - {series: 'ipfscluster_ipfs_is_full{job="raft-node", instance="a"}', values: "1x80"}
    alert_rule_test:
      - {eval_time: 30s, alertname: IPFSFull}
      - eval_time: 1m
        alertname: IPFSFull
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: warning}
            exp_annotations:
              summary: "The IPFS daemon of a is full"
              description: "It reached Datastore.StorageMax, or its disk is full. `raft-node status` tells which."

  - name: copies stay damaged
    interval: 1m
    input_series:
      - {series: 'ipfscluster_copies_damaged{job="raft-node", instance="a"}', values: "2x20"}
    alert_rule_test:
      - eval_time: 16m
        alertname: CopiesDamaged
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, severity: warning}
            exp_annotations:
              summary: 2 copies on a stay damaged
              description: Check its disk. `raft-node status` names the pins with a block that no member has.

  - name: one scrub is in time, one is late, and one cannot read a pin
    interval: 1m
    input_series:
      - {series: 'ipfscluster_scrub_interval_seconds{job="raft-node", instance="a"}', values: "3600x130"}
      - {series: 'ipfscluster_scrub_oldest_check_age_seconds{job="raft-node", instance="a"}', values: "3500x130"}
      - {series: 'ipfscluster_scrub_unchecked_pins{job="raft-node", instance="a"}', values: "0x130"}
      - {series: 'ipfscluster_scrub_interval_seconds{job="raft-node", instance="b"}', values: "3600x130"}
      - {series: 'ipfscluster_scrub_oldest_check_age_seconds{job="raft-node", instance="b"}', values: "8000x130"}
      - {series: 'ipfscluster_scrub_unchecked_pins{job="raft-node", instance="c"}', values: "1x130"}
    alert_rule_test:
      - eval_time: 125m
        alertname: ScrubBehind
        exp_alerts:
          - exp_labels: {job: raft-node, instance: b, severity: warning}
            exp_annotations:
              summary: The scrub of b does not check all copies in time
              description: Its log names pins that it cannot read. Otherwise scrub_interval is too short for its content.
          - exp_labels: {job: raft-node, instance: c, severity: warning}
            exp_annotations:
              summary: The scrub of c does not check all copies in time
              description: Its log names pins that it cannot read. Otherwise scrub_interval is too short for its content.

  - name: a task keeps failing, one recovers, and two fail because of a full disk or a missing leader
    interval: 1m
    input_series:
      - {series: 'raft_has_leader{job="raft-node", instance="a"}', values: "1x10"}
      - {series: 'raft_disk_is_full{job="raft-node", instance="a"}', values: "0x10"}
      - {series: 'ipfscluster_task_is_failing{job="raft-node", instance="a", task="scrub"}', values: "1x10"}
      - {series: 'ipfscluster_task_is_failing{job="raft-node", instance="a", task="expiry"}', values: "1x4 0x5"}
      - {series: 'raft_disk_is_full{job="raft-node", instance="b"}', values: "1x10"}
      - {series: 'ipfscluster_task_is_failing{job="raft-node", instance="b", task="scrub"}', values: "1x10"}
      - {series: 'raft_has_leader{job="raft-node-2", instance="c"}', values: "0x10"}
      - {series: 'ipfscluster_task_is_failing{job="raft-node-2", instance="c", task="expiry"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 4m
        alertname: BackgroundTaskFailing
      - eval_time: 6m
        alertname: BackgroundTaskFailing
        exp_alerts:
          - exp_labels: {job: raft-node, instance: a, task: scrub, severity: warning}
            exp_annotations:
              summary: The task scrub keeps failing on a
              description: "`raft-node status --verbose` on that peer shows the error."
