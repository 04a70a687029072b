/** Registers the suites of `store/testing/plugins` with vitest, one test for each rule. */
import { describe, test } from 'vitest'
import type { BroadcasterFactory } from '../../membership/dissemination/broadcaster.ts'
import type { DetectorFactory } from '../../membership/detection/detector.ts'
import type { Placement, PlacementStrategy } from '../../ring/index.ts'
import { scaled } from '../effort.ts'
import {
  BROADCASTER_CHECKS,
  type BroadcasterExpectations,
  broadcasterSetting
} from '../../store/testing/plugins/broadcaster.ts'
import type { Check } from '../../store/testing/plugins/check.ts'
import { DETECTOR_CHECKS, type DetectorExpectations, detectorSetting } from '../../store/testing/plugins/detector.ts'
import { PLACEMENT_CHECKS } from '../../store/testing/plugins/placement.ts'
import { Supervisor } from '../../store/testing/plugins/supervisor.ts'
import { TRANSPORT_CHECKS, type TransportKit } from '../../store/testing/plugins/transport.ts'

function register<Setting>(name: string, checks: readonly Check<Setting>[], setting: Setting): void {
  describe(name, () => {
    for (const check of checks)
      test(check.name, async () => {
        const supervisor = new Supervisor()
        await supervisor.run(() => check.run(setting, supervisor))
      })
  })
}

export function detectorConformance(name: string, factory: DetectorFactory, expectations: DetectorExpectations): void {
  register(name, DETECTOR_CHECKS, detectorSetting(factory, { seeds: scaled(5), ...expectations }))
}

export function broadcasterConformance(
  name: string,
  factory: BroadcasterFactory,
  expectations: BroadcasterExpectations
): void {
  const sizes = [2, 3, 11, 12, 30, 50]
  register(name, BROADCASTER_CHECKS, broadcasterSetting(factory, { sizes, seeds: scaled(3), ...expectations }))
}

export function transportConformance(name: string, kit: TransportKit): void {
  register(name, TRANSPORT_CHECKS, kit)
}

export function placementConformance<State extends Placement>(name: string, strategy: PlacementStrategy<State>): void {
  register(name, PLACEMENT_CHECKS, strategy as unknown as PlacementStrategy<Placement>)
}
