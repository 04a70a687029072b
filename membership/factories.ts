/**
 * Wraps user-supplied detector and broadcaster factories to check what they return and throw.
 *
 * Membership calls these factories at run time, for example when a member joins. Without the checks, a mistake would
 * surface only then, as an error that does not name its source.
 *
 * Pure.
 */
import { abandonIfPromise, messageOf } from './base/callbacks.ts'
import type { DetectorFactory } from './detection/detector.ts'
import type { BroadcasterFactory } from './dissemination/broadcaster.ts'
import type { Checks } from './base/validation.ts'
import {
  type ClusterId,
  foundingConfiguration,
  type Member,
  type MemberId,
  type StoreId
} from './model/configuration.ts'
import { LAN } from './model/options.ts'
import { View } from './model/view.ts'

const DETECTOR_METHODS = Object.freeze(['poll', 'replied', 'link', 'succeeded'])
const BROADCASTER_METHODS = Object.freeze(['originate', 'relay', 'advance', 'flush'])

/** The wrappers that `factoryChecks` has returned. The store checks a factory first, and membership then skips it. */
const alreadyChecked = new WeakSet<object>()

/**
 * Each function calls the factory once for a dummy member, and returns a wrapper that checks every later call too. If
 * the factory throws, or its result lacks a method, the error names the factory.
 */
export interface FactoryChecks {
  checkedDetectors(factory: DetectorFactory): DetectorFactory
  checkedBroadcasters(factory: BroadcasterFactory): BroadcasterFactory
}

const dummyMember = (): Member => ({
  id: 'trial' as MemberId,
  address: '127.0.0.1:1',
  storeId: 'trial' as StoreId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags: {} },
  metadataVersion: 0
})

/**
 * @param checks throw the errors
 * @param what the word for a factory in error messages, such as 'plugin'
 */
export function factoryChecks({ fail }: Checks, what: string): FactoryChecks {
  const checked = <Args extends unknown[], Product>(
    name: string,
    methods: readonly string[],
    factory: (...args: Args) => Product,
    dummyArgs: () => Args
  ): ((...args: Args) => Product) => {
    if (alreadyChecked.has(factory)) return factory
    const wrapper = (...args: Args): Product => {
      let product: Product
      try {
        product = factory(...args)
      } catch (error) {
        return fail(`the ${what} ${name} failed to create a ${name}: ${messageOf(error)}`, error)
      }
      if (abandonIfPromise(product)) return fail(`the ${what} ${name} must return the ${name} itself, not a promise`)
      const missing = methods.filter(
        method => typeof (product as Record<string, unknown> | null | undefined)?.[method] !== 'function'
      )
      return missing.length === 0
        ? product
        : fail(`the ${what} ${name} did not return a ${name}: the result lacks ${missing.join(', ')}`)
    }
    wrapper(...dummyArgs())
    alreadyChecked.add(wrapper)
    return wrapper
  }
  return {
    checkedDetectors: factory =>
      checked('detector', DETECTOR_METHODS, factory, (): Parameters<DetectorFactory> => [dummyMember(), 0, LAN]),
    checkedBroadcasters: factory =>
      checked('broadcaster', BROADCASTER_METHODS, factory, (): Parameters<BroadcasterFactory> => {
        const member = dummyMember()
        const configuration = foundingConfiguration('trial' as ClusterId, 'trial', {}, member)
        return [new View(configuration, member, LAN.ringCount), LAN, () => {}]
      })
  }
}
