# promtool test rules deploy/prometheus/rules-alone.test.yaml
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: Without host-rules.yaml, every problem still alarms, and only a cluster with node agents misses that file
    interval: 1m
    input_series:
      - {series: 'volstore_problems{cluster="registry", kind="plugin-unhealthy", weight="problem"}', values: 1x20}
      - {series: 'volstore_problems{cluster="hosts", kind="service-down", weight="problem"}', values: 1x20}
      - {series: 'volstore_services_down{cluster="hosts"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, cluster, kind) (ALERTS{alertstate="firing", alertname!="VolstoreNoLeader"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="VolstoreProblem", cluster="registry", kind="plugin-unhealthy"}', value: 1}
          - {labels: '{alertname="VolstoreProblem", cluster="hosts", kind="service-down"}', value: 1}
          - {labels: '{alertname="VolstoreHostRulesMissing", cluster="hosts"}', value: 1}
