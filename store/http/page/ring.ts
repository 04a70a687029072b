/**
 * Draws the nodes as a ring, grouped by zone. Each node is a bar that grows outwards with its replicas, so an imbalance
 * shows as an uneven rim. Curves inside the ring lead from the nodes that give up replicas to the nodes that get them.
 *
 * Partitions are scattered over the nodes by design, so drawing them in hash order would show no pattern.
 */
import { html, nothing, svg, type TemplateResult } from 'lit-html'
import type { Overview } from '../reports/overview.ts'
import { number } from './format.ts'
import { toneOf } from './members.ts'

/** In the units of the view box, whose centre is 0. */
const RADII = Object.freeze({ flow: 96, arrow: 104, inner: 107, outer: 150, zone: 156, label: 162, box: 176 })
const TURN = 2 * Math.PI
const ZONE_GAP = 0.06
/** Up to this many nodes are labelled with their addresses. In larger clusters the zones are labelled. */
const ADDRESSES_MAX = 8
/** The approximate width of a label's character. */
const CHARACTER_WIDTH = 6.4

/** Angles, clockwise from the top. */
interface Arc {
  readonly from: number
  readonly to: number
}

interface Segment extends Arc {
  readonly storeId: string
  readonly address: string
  readonly zone: string
  /** The index in the overview's `nodes`, or -1 for a dead node. */
  readonly index: number
}

/** A number of replicas that move between two members, given as indexes in the overview's `nodes`. */
export interface Flow {
  readonly from: number
  readonly to: number
  readonly replicas: number
}

export interface RingOptions {
  /** The store IDs to emphasize. If undefined, all nodes look alike. */
  readonly emphasized: ReadonlySet<string> | undefined
  readonly flows: readonly Flow[]
  readonly onHover: (storeId: string | undefined) => void
  readonly onClick: (storeId: string) => void
}

/** A new replica comes from the node that gives up its own or, if there is none, from the leader. */
export function flowsOf({ targets, holders, leaders }: Overview, partitions: readonly number[]): Flow[] {
  const flows = new Map<string, Flow>()
  for (const partition of partitions) {
    const [now, then] = [holders[partition]!, targets[partition] ?? []]
    const leaving = now.filter(node => !then.includes(node))
    for (const [index, to] of then.filter(node => !now.includes(node)).entries()) {
      const from = leaving[index] ?? leaders[partition]!
      const key = `${from} ${to}`
      if (from !== -1) flows.set(key, { from, to, replicas: (flows.get(key)?.replicas ?? 0) + 1 })
    }
  }
  return [...flows.values()]
}

const point = (angle: number, radius: number): string =>
  `${(Math.sin(angle) * radius).toFixed(1)} ${(-Math.cos(angle) * radius).toFixed(1)}`

const middle = ({ from, to }: Arc): number => (from + to) / 2

const arcTo = (from: number, to: number, radius: number): string =>
  `A${radius} ${radius} 0 ${Number(Math.abs(to - from) > Math.PI)} ${Number(to > from)} ${point(to, radius)}`

const band = ({ from, to }: Arc, inner: number, outer: number): string =>
  `M${point(from, outer)}${arcTo(from, to, outer)}L${point(to, inner)}${arcTo(to, from, inner)}Z`

/** A dead node keeps its place until its replicas have been replaced. */
function segmentsOf({ nodes, dead }: Overview): Segment[] {
  const { compare } = new Intl.Collator('en', { numeric: true })
  const all = [
    ...nodes.map(({ storeId, address, zone }, index) => ({ storeId, address, zone, index })),
    ...dead
      .filter(node => !node.isReplaced)
      .map(({ storeId, address, zone }) => ({ storeId, address, zone, index: -1 }))
  ].sort((a, b) => compare(a.zone, b.zone) || compare(a.address, b.address))
  const zones = new Set(all.map(({ zone }) => zone)).size
  const zoneGap = zones < 2 ? 0 : Math.min(ZONE_GAP, 1 / zones)
  const width = (TURN - zones * zoneGap) / all.length
  const gap = Math.min(0.025, width * 0.2)
  let at = zoneGap / 2
  return all.map((node, index) => {
    const from = at
    at += width + (all[index + 1]?.zone === node.zone ? 0 : zoneGap)
    return { ...node, from: from + gap / 2, to: from + width - gap / 2 }
  })
}

/** Writes text along an arc, upright also in the lower half. Text that is too long loses its start. */
function label(arc: Arc, text: string, id: string): TemplateResult | typeof nothing {
  const fits = Math.floor(((arc.to - arc.from) * RADII.label) / CHARACTER_WIDTH)
  if (fits < Math.min(4, text.length)) return nothing
  const isBelow = Math.cos(middle(arc)) < -0.05
  const [from, to, radius] = isBelow ? [arc.to, arc.from, RADII.label + 8] : [arc.from, arc.to, RADII.label]
  return svg`<path id=${id} fill="none" d="M${point(from, radius)}${arcTo(from, to, radius)}"></path>
    <text class="label"><textPath href="#${id}" startOffset="50%">${text.length > fits ? `…${text.slice(1 - fits)}` : text}</textPath></text>`
}

/** Shortens `db-1.example.com:7000` to `db-1:7000`. IP addresses stay as they are. */
const withoutDomain = (address: string): string => address.replace(/^([a-z][^.:]*)\.[^:]*/i, '$1')

function labels(segments: readonly Segment[]): unknown[] {
  const zones = new Map<string, Arc>()
  for (const { zone, from, to } of segments) zones.set(zone, { from: zones.get(zone)?.from ?? from, to })
  const lines = (zones.size < 2 ? [] : [...zones.values()]).map(
    ({ from, to }) => svg`<path class="zone" d="M${point(from, RADII.zone)}${arcTo(from, to, RADII.zone)}"></path>`
  )
  if (segments.length <= ADDRESSES_MAX)
    return [lines, segments.map((segment, index) => label(segment, withoutDomain(segment.address), `label-${index}`))]
  return zones.size < 2
    ? []
    : [lines, [...zones].map(([zone, arc], index) => label(arc, zone || 'no zone', `label-${index}`))]
}

/** Curves of equal width share one path, because a rebalance can have thousands. */
function curves(flows: readonly Flow[], segments: readonly Segment[]): unknown[] {
  const angles = new Map(segments.map(segment => [segment.index, middle(segment)]))
  const most = Math.max(...flows.map(({ replicas }) => replicas))
  const widthMax = Math.max(0.5, Math.min(6, 1 + most / 2, 100 / flows.length))
  const byWidth = new Map<number, string>()
  for (const { from, to, replicas } of flows) {
    const width = Math.ceil((4 * widthMax * replicas) / most) / 4
    const [start, end] = [angles.get(from)!, angles.get(to)!]
    const path = `M${point(start, RADII.arrow)}C${point(start, 40)} ${point(end, 40)} ${point(end, RADII.flow)}`
    byWidth.set(width, (byWidth.get(width) ?? '') + path)
  }
  const half = Math.min(0.06, (0.45 * TURN) / segments.length)
  const arrows = [...new Set(flows.map(({ to }) => angles.get(to)!))].map(
    at => `M${point(at - half, RADII.flow - 1)}L${point(at, RADII.arrow)}L${point(at + half, RADII.flow - 1)}Z`
  )
  return [
    [...byWidth].map(([width, path]) => svg`<path class="flow" stroke-width=${width} d=${path}></path>`),
    svg`<path class="arrow" d=${arrows.join('')}></path>`
  ]
}

export function ringFigure(overview: Overview, { emphasized, flows, onHover, onClick }: RingOptions): TemplateResult {
  const { nodes, activity } = overview
  const segments = segmentsOf(overview)
  const most = Math.max(1, ...nodes.map(({ copies, assigned }) => Math.max(copies, assigned)))
  const radius = (replicas: number): number => RADII.inner + ((RADII.outer - RADII.inner) * replicas) / most
  const bar = (segment: Segment): TemplateResult => {
    const node = nodes[segment.index]
    const whole = band(segment, RADII.inner, RADII.outer)
    if (node?.status === undefined) return svg`<path class="down" d=${whole}></path>`
    const part = (name: string, from: number, to: number): TemplateResult | typeof nothing =>
      to > from ? svg`<path class=${name} d=${band(segment, radius(from), radius(to))}></path>` : nothing
    return svg`<path class="track" d=${whole}></path>${part('leads', 0, node.leads)}${part('follows', node.leads, node.copies)}${part('incoming', node.copies, node.assigned)}`
  }
  const classOf = ({ storeId, index }: Segment): string =>
    `${index === -1 ? 'bad' : toneOf(nodes[index]!)} ${emphasized?.has(storeId) === false ? 'faded' : ''}`
  const { box } = RADII
  return html`
    <svg viewBox="${-box} ${-box} ${2 * box} ${2 * box}" class=${activity} aria-hidden="true" @pointerleave=${() => onHover(undefined)}>
      ${labels(segments)}
      ${segments.map(segment => svg`<g class=${classOf(segment)} @pointerenter=${() => onHover(segment.storeId)} @click=${() => onClick(segment.storeId)}>${bar(segment)}</g>`)}
      ${
        flows.length > 0
          ? curves(flows, segments)
          : svg`<text class="total" y="4">${number(nodes.length)}</text><text class="label" y="26">${nodes.length === 1 ? 'member' : 'members'}</text>`
      }
    </svg>
    <div class="legend"><span class="leads">leader</span><span class="follows">follower</span><span class="incoming">incoming</span><span class="down">missing or unreachable</span></div>`
}
