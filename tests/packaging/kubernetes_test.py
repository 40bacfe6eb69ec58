#!/usr/bin/python3
"""kubernetes_test.py DIRECTORY PROGRAM: checks that the manifests in DIRECTORY agree with each other, and runs the
CronJob's command with PROGRAM as memcachedlock. Runs under with_memcached.sh, and needs no cluster."""
import os
import pathlib
import re
import subprocess
import sys

try:
    import yaml
except ImportError:
    print("python3-yaml is not installed")
    sys.exit(1 if os.environ.get("CI") else 77)

directory, program = sys.argv[1:]
specs = {(item["apiVersion"], item["kind"], item["metadata"]["name"]): item["spec"]
         for path in pathlib.Path(directory).glob("*.yaml") for item in yaml.safe_load_all(path.read_text())}

servers = specs["apps/v1", "StatefulSet", "locks"]
service = specs["v1", "Service", servers["serviceName"]]
server_labels = servers["template"]["metadata"]["labels"]
assert service["clusterIP"] == "None"
assert service["selector"] == servers["selector"]["matchLabels"] == server_labels
assert {"-M", "-F"} <= set(servers["template"]["spec"]["containers"][0]["args"])

guide = (pathlib.Path(directory).parent / "guide/high-availability.md").read_text()
guard = int(re.search(r"leases of (\d+) s", guide)[1])
dns_cache, poll_interval, clock_error = 30, guard / 6, 5
[server] = servers["template"]["spec"]["containers"]
ready_after = server["readinessProbe"]["initialDelaySeconds"]
assert ready_after >= dns_cache + poll_interval + guard + clock_error
assert f"ready only after {ready_after} s" in guide
assert server["readinessProbe"]["tcpSocket"] == service["ports"][0]
assert service["publishNotReadyAddresses"] and servers["podManagementPolicy"] == "Parallel"
assert specs["policy/v1", "PodDisruptionBudget", "locks"] == {"maxUnavailable": 1, "selector": servers["selector"]}
assert " ".join(server["args"]) in (pathlib.Path(directory).parent / "guide/memcached.md").read_text()

cron = specs["batch/v1", "CronJob", "reports"]
pod = cron["jobTemplate"]["spec"]["template"]
[container] = pod["spec"]["containers"]
names = [f"locks-{index}.{servers['serviceName']}.shop.svc" for index in range(servers["replicas"])]
assert container["env"] == [{"name": "MEMCACHEDLOCK_SERVERS", "value": ",".join(names)}]
assert len(cron["schedule"].split()) == 5
assert pod["spec"]["restartPolicy"] == "Never"
assert cron["jobTemplate"]["spec"]["podReplacementPolicy"] == "Failed"

assert server["resources"]["requests"].keys() == {"cpu", "memory"}
for context in server["securityContext"], container["securityContext"]:  # the "restricted" Pod Security level
    assert context.pop("runAsUser") > 0
    assert context == {"runAsNonRoot": True, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]},
                       "seccompProfile": {"type": "RuntimeDefault"}}

client_pods = {"podSelector": {"matchLabels": pod["metadata"]["labels"]}}
server_pods = {"podSelector": {"matchLabels": server_labels}}
udp = [{"protocol": "UDP", "port": 32768, "endPort": 60999}]
tcp = [{"protocol": "TCP", "port": service["ports"][0]["port"]}]
assert specs["networking.k8s.io/v1", "NetworkPolicy", "lock-clients"] == {
    **client_pods, "policyTypes": ["Ingress", "Egress"], "ingress": [{"from": [client_pods], "ports": udp}],
    "egress": [{"to": [client_pods], "ports": udp}, {"to": [server_pods], "ports": tcp}]}
assert specs["networking.k8s.io/v1", "NetworkPolicy", "lock-servers"] == {
    **server_pods, "policyTypes": ["Ingress"], "ingress": [{"from": [client_pods], "ports": tcp}]}

command = container["command"] + container["args"][:-1]
options = dict(word.split("=") for word in command if "=" in word)
wait, at_least = (int(options[name][:-1]) * {"s": 1, "m": 60, "h": 3600}[options[name][-1]]
                  for name in ("--wait", "--at-least"))
assert command[0] == "memcachedlock"
assert wait > 30 + 15  # a replacement pod outlasts the default lease of a crashed pod
assert at_least > cron["startingDeadlineSeconds"] + wait


def expect(words, status, output, **variables):
    result = subprocess.run([program, *words[1:]], stdout=subprocess.PIPE, text=True, env={**os.environ, **variables})
    assert (result.returncode, result.stdout) == (status, output), result


def command_with(changes):
    assert changes.keys() <= options.keys()
    words = {f"{name}={options[name]}": f"{name}={value}" for name, value in changes.items()}
    return [words.get(word, word) for word in command]


# A job that exits with status 0 on SIGTERM must still fail the pod and free the key, whether it is evicted or hangs.
endless_job = ["sh", "-c", 'trap "exit 0" TERM; echo started; while :; do sleep 0.1; done']
with subprocess.Popen([program, *command[1:], *endless_job], stdout=subprocess.PIPE) as evicted:
    assert evicted.stdout.readline() == b"started\n"
    evicted.terminate()
    assert evicted.wait() == 143
short_hold = command_with({"--at-least": "1s", "--max-hold": "2s"})
hung = subprocess.run([program, *short_hold[1:], *endless_job], timeout=120)
assert hung.returncode == 75, hung

short_wait = command_with({"--wait": "1s"})
job = ["echo", container["args"][-1]]
expect(command + ["sh", "-c", "exit 3"], 3, "")  # a failure leaves the key free for the retry
expect(command + job, 0, "make-reports\n")
expect(short_wait + job, 0, "")  # a duplicate pod skips the job
expect(short_wait + job, 69, "", MEMCACHEDLOCK_SERVERS=os.environ["WORK"] + "/missing.sock")
