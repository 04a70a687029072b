/** Connections, status, services and restarts. */
import { equal } from 'node:assert/strict'
import type { Service } from '../../../../store/index.ts'
import { connectToEtcd, onEtcd } from '../etcd.ts'
import { ALL_RECORDS, GET, type Rows, type Use } from '../row.ts'
import type { Scene } from '../scene.ts'
import { LOG } from '../systems.ts'

const SERVICE_PARTITIONS = 64

/** A service on all nodes that returns its message. */
const withEcho =
  (run: (scene: Scene, service: Service) => Promise<unknown>): Use =>
  async s => {
    const { coterie, cluster } = s.systems
    const options = {
      name: s.newName(),
      partitions: SERVICE_PARTITIONS,
      acquire: () => ({}),
      release() {},
      call: (message: unknown) => message
    }
    const services = await Promise.all(
      cluster.nodes.map(async node => s.own(await coterie.createService(node, options)))
    )
    return () => run(s, services[0] as Service)
  }

export const CLUSTER_ROWS: Rows = {
  connect: {
    use: s => async () => {
      const db = await s.systems.coterie.connect(s.systems.cluster.addresses, { log: LOG })
      equal(await db.get(s.anyKey()), s.value)
      await db.close()
    },
    baseline: onEtcd(s => async () => {
      const etcd = connectToEtcd(s)
      await etcd.get(s.anyKey())
      etcd.close()
    })
  },
  'own-get': {
    baseline: GET,
    async use(s) {
      const db = s.own(await s.systems.cluster.nodes[0]!.connect())
      return async () => equal(await db.get(s.anyKey()), s.value)
    }
  },
  'status-node': { baseline: GET, use: s => () => s.db.nodeStatus(s.systems.cluster.addresses[0]!) },
  'status-healthy': { baseline: GET, use: s => () => s.db.waitFor('healthy') },
  'service-call': {
    baseline: GET,
    use: withEcho(async (s, service) => equal(await service.call(s.anyKey(), s.value), s.value))
  },
  'service-callAll': {
    baseline: GET,
    use: withEcho(async (s, service) => equal((await service.callAll(s.value)).length, SERVICE_PARTITIONS))
  },
  'node-restart': {
    size: ALL_RECORDS,
    isSlow: true,
    use: s => () => s.systems.cluster.restart(0),
    baseline: [
      'level reopen',
      ({ systems: { level } }) =>
        async () => {
          await level.close()
          await level.open()
        }
    ]
  }
}
