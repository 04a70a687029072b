/** Baselines on etcd. Their CPU time is that of its three servers and its Node.js client. */
import { Etcd3 } from 'etcd3'
import type { Baseline, Job } from './row.ts'
import type { Scene } from './scene.ts'

/** Opens a client with a connection of its own, which gRPC would otherwise share. */
export const connectToEtcd = ({ systems }: Scene): Etcd3 =>
  new Etcd3({ hosts: systems.etcd!.url, grpcOptions: { 'grpc.use_local_subchannel_pool': 1 } })

export const onEtcd = (use: (scene: Scene, etcd: Etcd3) => Job['run'] | Promise<Job['run']>): Baseline => [
  'etcd',
  async scene => {
    const { etcd } = scene.systems
    return etcd && { run: await use(scene, scene.own(connectToEtcd(scene))), pids: etcd.pids }
  }
]

export const etcdPuts = (keys: readonly string[], value: string): { request_put: { key: Buffer; value: Buffer } }[] =>
  keys.map(key => ({ request_put: { key: Buffer.from(key), value: Buffer.from(value) } }))

/** The most operations that `EtcdCluster` admits in a transaction. */
export const ETCD_OPERATIONS_MAX = 1000
