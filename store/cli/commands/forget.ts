/**
 * `coterie forget`: gives up a home of a service with data, or drops the old data of one that has returned.
 *
 * Both lose data, so without `--accept-loss` this is a dry run, like `coterie force`.
 */
import { count } from '../../../membership/base/index.ts'
import { isServiceName } from '../../protocol/service-tags.ts'
import { type GivenUpHome, giveUpHome, previewGiveUp } from '../../service/homes/give-up.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../command.ts'
import { parseTarget, withClient } from '../connection.ts'
import { jsonLine } from '../text.ts'

function describe({ storeId, address, partitions, outcome }: GivenUpHome, service: string, isDone: boolean): string[] {
  const [home, data] = [`${address} (store ${storeId})`, `${count(partitions, 'partition')} of the service ${service}`]
  if (outcome === 'dropping') {
    if (isDone) return [`${home} is dropping its old data of ${data}, and can then be a home again.`]
    return [
      `${home} was given up and has returned. It would DROP its old data of ${data}.`,
      'First copy what you need from that data. Add --accept-loss to proceed.'
    ]
  }
  if (isDone) return [`${home} is given up. Once its lease has expired, ${data} will start empty on other nodes.`]
  return [
    `${home} would be given up, and ${data} would start EMPTY on other nodes.`,
    'If that node can still start with its data, start it instead. Add --accept-loss to proceed.'
  ]
}

export const forgetCommand: CliCommand = {
  name: 'forget',
  usage: '<store>',
  summary: "give up a service's data on a lost node, named by its address or store ID",
  positionals: [1, 1],
  options: {
    ...CLIENT_OPTIONS,
    service: { type: 'string', value: 'name', help: 'the service whose data is lost; required' },
    'accept-loss': { type: 'boolean', help: 'give up the data. Without this flag, only print what would be lost' }
  },
  examples: [
    'coterie forget 10.0.0.3:7000 --service users',
    'coterie forget 10.0.0.3:7000 --service users --accept-loss'
  ],
  async run(given, terminal) {
    const [store, service] = [given.positionals[0]!, given.text('service')]
    if (service === undefined) {
      throw new UsageError(
        '--service is required: the name of the service whose data is lost',
        `coterie status lists the services; to forget an absent node's slots in the store, run coterie rebalance forget ${store}`
      )
    }
    if (!isServiceName(service))
      throw new UsageError(`'${service}' is not the name of a service`, 'coterie status lists the services')
    const carriedOut = given.flag('accept-loss')
    const act = carriedOut ? giveUpHome : previewGiveUp
    const home = await withClient(parseTarget(given, terminal), client => act(client, service, store))
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, carriedOut, service, ...home }))
    else for (const line of describe(home, service, carriedOut)) terminal.out(line)
    return EXIT.ok
  }
}
