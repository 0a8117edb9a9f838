#!/usr/bin/env python3
"""Starts a region on a copy of the state directories that 0.1.0 has left, and compares it with their facts.json.

  MERIDIAN=PROGRAM open_state.py FOLDER REGION

It uses the ports on loopback that the files in FOLDER name. The archives of later releases bring their own script."""
import binascii, itertools, json, os, pathlib, shutil, subprocess, sys, tempfile, time, tomllib

program, source, region = os.environ['MERIDIAN'], pathlib.Path(sys.argv[1]), sys.argv[2]
facts = json.loads((source / 'facts.json').read_text())['regions'][region]
is_cluster = facts['status'] is not None
# The files of a single node are named after its region.
nodes = {(node if is_cluster else region): node for node in facts['node_ids']}


def output(*words):
    return subprocess.run(words, check=True, capture_output=True, text=True, timeout=30).stdout


def until(what, is_true):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if is_true():
                return
        except subprocess.CalledProcessError:
            pass
        time.sleep(0.1)
    sys.exit(f'{region} of {source}: gave up waiting until {what}')


def shards(status):
    return [(shard['label'], shard['slots'], shard['weight'], sorted(node['id'] for node in shard['nodes']))
            for shard in status['shards']]


def has_its_map():
    then, now = json.loads(facts['status']), json.loads(output(program, 'cluster', 'status', '--json', '--config', first))
    return shards(now) == shards(then) and now['epoch'] >= then['epoch'] and now['is_covered']


def has_its_peers():
    status = json.loads(output(program, 'region', 'status', '--json', '--nodes', address))
    return sorted(peer['name'] for peer in status['regions'][0]['peers']) == facts['other_regions']


def takes_writes(low, high):
    key = next(key for key in map(str, itertools.count()) if low <= binascii.crc_hqx(key.encode(), 0) % 16384 <= high)
    return output('redis-cli', '-c', '-u', f'redis://{address}', 'SET', key, 'again').strip() == 'OK'


def make_certificates():
    os.mkdir('certs')
    new = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'.split()
    output(*new, '-subj', '/CN=test', '-keyout', 'certs/ca.key', '-out', 'certs/ca.pem')
    output(*new, '-subj', f'/CN={region}', '-keyout', f'certs/{region}.key', '-out', f'certs/{region}.pem',
           '-CA', 'certs/ca.pem', '-CAkey', 'certs/ca.key', '-addext', 'basicConstraints=CA:FALSE',
           '-addext', f'subjectAltName=DNS:{region}.region.meridian', '-addext', 'extendedKeyUsage=serverAuth,clientAuth')


def check_files(name, node):
    def read(file):
        return pathlib.Path(f'{name}.state', file).read_text().strip()
    then, now = facts['clock_state'][node].split(), read('state').split()
    assert int(now[2], 16) >= int(then[2], 16) and int(now[3]) == int(then[3]) + 1, f'{name}: {then} has become {now}'
    if is_cluster:
        assert (read('node-id'), int(read('run'))) == (facts['node_ids'][node], facts['runs'][node] + 1), name


with tempfile.TemporaryDirectory() as copy:
    shutil.copytree(source, copy, dirs_exist_ok=True)
    os.chdir(copy)
    make_certificates()
    first = f'{min(nodes)}.toml'
    address = tomllib.loads(pathlib.Path(first).read_text())['node']['listen']
    log = tempfile.TemporaryFile('w+')
    running = [subprocess.Popen([program, 'node', '--until-stdin-closes', '--config', f'{name}.toml'],
                                stdin=subprocess.PIPE, stdout=log, stderr=log) for name in nodes]
    try:
        for low, high, _ in facts['owner_runs']:
            until(f'the slots {low}-{high} take writes', lambda: takes_writes(low, high))
        until('it has the same shards', lambda: not is_cluster or has_its_map())
        until('it has the same peers', has_its_peers)
        assert all(process.poll() is None for process in running), 'a node has ended'
    except BaseException:
        log.seek(0)
        print(log.read()[-4000:], file=sys.stderr)
        raise
    finally:
        for process in running:
            process.stdin.close()
        for process in running:
            process.wait(30)
    for name, node in nodes.items():
        check_files(name, node)
print(f'{region} of {source}: opens')
