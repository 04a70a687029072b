/**
 * Checks the files in examples/deploy as far as possible without Docker or Kubernetes: their options bootstrap a
 * three-node cluster, the probes succeed, and SIGTERM stops a node within the grace period.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type IStatefulSet, StatefulSet } from 'kubernetes-models/apps/v1'
import { type IPodDisruptionBudget, PodDisruptionBudget } from 'kubernetes-models/policy/v1'
import { type IService, Service } from 'kubernetes-models/v1'
import { afterAll, describe, expect, test } from 'vitest'
import { parse, parseAllDocuments } from 'yaml'
import { PRESETS } from '../../../membership/model/options.ts'
import { createSecret } from '../../../membership/index.ts'
import { EXIT } from '../../../store/cli/base/command.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { POSIX } from '../../platform.ts'
import { freeAddresses } from '../../real-io.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-deploy-'))
afterAll(() => {
  rmSync(folder, { recursive: true })
})

const pathOf = (name: string): string => fileURLToPath(new URL(`../../../examples/deploy/${name}`, import.meta.url))
const read = (name: string): string => readFileSync(pathOf(name), 'utf8')
const dockerfile = read('Dockerfile')
const unit = read('coterie.service')
interface ComposeService {
  readonly command: readonly string[]
  readonly networks: { readonly default: { readonly aliases: readonly string[] } }
  readonly image: string
  readonly build?: object
  readonly pull_policy: string
  readonly volumes: readonly string[]
}
const compose = parse(read('compose.yaml'), { merge: true }) as {
  readonly services: Readonly<Record<string, ComposeService>>
}

const documents = parseAllDocuments(read('kubernetes.yaml')).map(document => document.toJS() as object)
const [service, budget, nodes] = documents as [IService, IPodDisruptionBudget, IStatefulSet]
const pod = nodes.spec!.template.spec!
const container = pod.containers[0]!
const command = container.args!

const { 'create-secret': secretService, ...composeNodes } = compose.services

const SEED = 'dns:coterie:7000'

test('the Kubernetes manifest matches its schemas', () => {
  const models = [new Service(service), new PodDisruptionBudget(budget), new StatefulSet(nodes)]
  for (const model of models)
    expect(() => {
      model.validate()
    }).not.toThrow()
  expect(budget.spec!.selector).toEqual(nodes.spec!.selector)
  expect(service.spec!.selector).toEqual(nodes.spec!.template.metadata!.labels)
  expect(nodes.spec!.serviceName).toBe(service.metadata!.name)
})

test('all files start nodes with the same command, and define the DNS name that it uses as the seed', () => {
  expect(command).toEqual(['start', '--expect', '3', '--seed', SEED])
  for (const node of Object.values(composeNodes)) {
    expect(node.command).toEqual(command)
    expect(node.networks.default.aliases).toEqual(['coterie'])
  }
  expect(Object.keys(composeNodes)).toHaveLength(3)
  expect(service).toMatchObject({
    metadata: { name: 'coterie' },
    spec: { clusterIP: 'None', publishNotReadyAddresses: true }
  })
  expect(dockerfile).toContain('COTERIE_LISTEN=0.0.0.0:7000')
})

test('Kubernetes spreads the pods over three machines even while one is drained, and makes each machine a zone', () => {
  expect(pod.topologySpreadConstraints).toMatchObject([
    {
      maxSkew: 1,
      minDomains: 3,
      topologyKey: 'kubernetes.io/hostname',
      whenUnsatisfiable: 'DoNotSchedule',
      labelSelector: nodes.spec!.selector
    }
  ])
  expect(container.env).toEqual([{ name: 'COTERIE_ZONE', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } }])
})

test('compose builds the image once, and never pulls it', () => {
  expect(
    Object.values(compose.services).map(({ image, build, pull_policy: policy }) => [image, build !== undefined, policy])
  ).toEqual([
    ['coterie', true, 'build'],
    ['coterie', false, 'never'],
    ['coterie', false, 'never'],
    ['coterie', false, 'never']
  ])
})

test('every setup requires a secret, and supplies it at the path that the nodes read', () => {
  for (const file of [dockerfile, unit]) expect(file).toContain('COTERIE_SECRET_FILE=/etc/coterie/secret')
  expect(secretService!.volumes).toEqual(['secret:/etc/coterie'])
  for (const node of Object.values(composeNodes)) expect(node.volumes).toContain('secret:/etc/coterie:ro')
  expect(container.volumeMounts).toContainEqual({ name: 'secret', mountPath: '/etc/coterie', readOnly: true })
  expect(pod.volumes).toEqual([{ name: 'secret', secret: { secretName: 'coterie', defaultMode: 0o440 } }])
})

test('the README scales Kubernetes through the file, so that applying it never stops pods by surprise', () => {
  expect(read('README.md')).not.toMatch(/kubectl (scale|patch|edit)/)
  expect(read('README.md')).toContain(
    `kubectl delete pvc ${nodes.spec!.volumeClaimTemplates![0]!.metadata!.name!}-${nodes.metadata!.name!}-4`
  )
})

test('a rollout is left to rollout.sh, and the disruption budget counts only pods that stay ready for ten seconds', () => {
  expect(nodes.spec!.updateStrategy).toEqual({ type: 'OnDelete', rollingUpdate: null })
  expect(budget.spec!.maxUnavailable).toBe(1)
  const { successThreshold, periodSeconds } = container.readinessProbe!
  expect((successThreshold! - 1) * periodSeconds!).toBeGreaterThanOrEqual(10)
})

describe.runIf(POSIX)('scale.sh', () => {
  function scale(current: number, wanted: string): { status: number | null; calls: string[] } {
    const bin = mkdtempSync(join(folder, 'bin-'))
    const kubectl = `#!/bin/sh\nif [ "$1" = get ]; then echo ${current}; else echo "$*"; fi`
    writeFileSync(join(bin, 'kubectl'), kubectl, { mode: 0o755 })
    const file = readFileSync(pathOf('kubernetes.yaml'), 'utf8').replace('replicas: 3', `replicas: ${wanted}`)
    writeFileSync(join(bin, 'kubernetes.yaml'), file)
    const env = { PATH: `${bin}:${process.env.PATH!}` }
    const { status, stdout } = spawnSync(pathOf('scale.sh'), { env, cwd: bin, encoding: 'utf8' })
    return { status, calls: stdout.split('\n').filter(line => line !== '') }
  }

  const inPod = (pod: number, line: string): string => `exec coterie-${pod} -- coterie ${line}`
  const LAST = ['apply --filename kubernetes.yaml', inPod(0, 'status --wait balanced --deadline 24h')]

  test('announces the new size before it adds pods', () => {
    expect(scale(3, '9')).toEqual({ status: 0, calls: [inPod(0, 'announce --nodes 9'), ...LAST] })
  })

  test('drains all surplus pods together, and stops them one at a time', () => {
    const stop = (pod: number): string[] => [
      `scale statefulset coterie --replicas ${pod}`,
      `wait --for delete pod/coterie-${pod} --timeout 5m`,
      inPod(0, 'status --wait healthy')
    ]
    const drains = ['drain --no-wait', 'drain'].flatMap(line => [inPod(4, line), inPod(3, line)])
    const calls = [inPod(0, 'announce --leaving 2'), ...drains, ...stop(4), ...stop(3), ...LAST]
    expect(scale(5, '3')).toEqual({ status: 0, calls })
  })

  test('does nothing without a valid number', () => {
    expect(scale(3, '0')).toEqual({ status: 2, calls: [] })
  })
})

test.runIf(POSIX)('three nodes with that command bootstrap a cluster, pass all probes and exit in time', async () => {
  const addresses = await freeAddresses(3)
  const seeds = join(folder, 'seeds')
  writeFileSync(seeds, addresses.join('\n'))
  const secret = join(folder, 'secret')
  writeFileSync(secret, createSecret())
  const options = [...command.slice(1).map(word => (word === SEED ? `file:${seeds}` : word)), '--secret-file', secret]
  const processes = addresses.map(
    (listen, index) => new NodeProcess([...options, '--listen', listen, '--directory', join(folder, String(index))])
  )
  try {
    await Promise.all(processes.map(node => node.event('ready')))
    const probes = [container.startupProbe, container.livenessProbe, container.readinessProbe].map(
      probe => probe!.httpGet!.path!
    )
    const asked = new Set([...probes, ...[...dockerfile.matchAll(/:7000(\/\w+)/g)].map(([, path]) => path!)])
    expect(asked).toEqual(new Set(['/healthz', '/readyz']))
    for (const path of asked)
      await expect
        .poll(async () => (await fetch(`http://${addresses[0]}${path}`)).status, { timeout: WAIT_TIMEOUT_MS })
        .toBe(200)
    expect((await fetch(`http://${addresses[0]}/status`)).status).toBe(401)
    for (const node of processes) node.signal('SIGTERM')
    const graceMs = 1000 * pod.terminationGracePeriodSeconds!
    expect(await Promise.all(processes.map(node => node.exit(graceMs)))).toEqual(
      processes.map(() => ({ code: 0, signal: null }))
    )
  } finally {
    await Promise.all(processes.map(node => node.kill()))
  }
})

describe('the systemd unit', () => {
  test('contains a valid example configuration', async () => {
    const file = join(folder, 'node.json')
    writeFileSync(file, /^# {3}(\{.*\})$/m.exec(unit)![1]!)
    const { code, stdout, stderr } = await runCli(['config', '--config', file])
    expect(code, stderr).toBe(0)
    expect(stdout).toContain('10.0.0.3:7000')
  })

  test('stops restarting after a configuration error or repeated quick failures, but not while the seeds are down', () => {
    const setting = (name: string): number => Number(new RegExp(`^${name}=(\\d+)$`, 'm').exec(unit)?.[1])
    const burstSeconds = (runSeconds: number): number =>
      setting('StartLimitBurst') * (runSeconds + setting('RestartSec'))
    expect(setting('RestartPreventExitStatus')).toBe(EXIT.usage)
    expect(burstSeconds(10)).toBeLessThan(setting('StartLimitIntervalSec'))
    expect(burstSeconds(PRESETS.lan.joinTimeoutMs / 1000)).toBeGreaterThan(setting('StartLimitIntervalSec'))
  })

  test.skipIf(spawnSync('systemd-analyze', ['--version']).status !== 0)('passes systemd-analyze', () => {
    const file = join(folder, 'coterie.service')
    writeFileSync(file, unit.replace('/usr/local/bin/coterie', process.execPath))
    const { status, stderr } = spawnSync('systemd-analyze', ['verify', file], { encoding: 'utf8' })
    expect(stderr).toBe('')
    expect(status).toBe(0)
  })
})
