/**
 * Assigns each member a colour. Members of one zone get neighbouring hues, so zones are recognizable at a glance.
 *
 * Colour is never the only cue: everything that is coloured also has a name, position or text.
 */
import type { NodeOverview } from '../node-overview.ts'

/** The share of a zone's hue range that its members use. The rest separates it from the next zone. */
const ZONE_SHARE = 0.7

/** Returns a CSS colour for each node. `nodes` must be sorted by zone. */
export function colorsOf(nodes: readonly Pick<NodeOverview, 'zone'>[], isDark: boolean): string[] {
  const zones = new Map<string, number>()
  for (const { zone } of nodes) zones.set(zone, (zones.get(zone) ?? 0) + 1)
  const isOneZone = zones.size <= 1
  const places = new Map([...zones.keys()].map((zone, index) => [zone, index]))
  const seen = new Map<string, number>()
  return nodes.map(({ zone }) => {
    const index = seen.get(zone) ?? 0
    seen.set(zone, index + 1)
    const size = zones.get(zone)!
    const width = 360 / zones.size
    const hue = isOneZone ? (360 * index) / size : width * places.get(zone)! + (width * ZONE_SHARE * index) / size
    // Alternate the lightness to tell neighbours apart.
    const lightness = (isDark ? 62 : 50) + (index % 2 === 0 ? 0 : isDark ? -14 : 12)
    return `hsl(${(hue + 205) % 360} 62% ${lightness}%)`
  })
}
