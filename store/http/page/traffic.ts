/** Charts of cluster-wide throughput and latency over the last five minutes, with a mark at each view change. */
import { html, render } from 'lit-html'
import UPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { keepPeaks, type TrafficHistory } from '../reports/traffic-history.ts'
import type { ViewChangeEntry } from '../reports/view-change-log.ts'
import { whatChanged } from './changes.ts'
import { latency, rate, timeOfDay } from './format.ts'

const HEIGHT_PX = 150
/** The room that the label of a view change needs, to the left of its line. */
const LABEL_PX = 26
/** Allowed tick spacings on the time axis, in seconds. Whole minutes only, because the labels omit seconds. */
const MINUTES = [60, 120, 300]

export class TrafficCharts {
  readonly #rates: UPlot
  readonly #times: UPlot
  #history: TrafficHistory | undefined
  #changes: readonly ViewChangeEntry[] = []

  constructor(rates: HTMLElement, times: HTMLElement) {
    const mark = (chart: UPlot): void => markChanges(chart, this.#changes)
    this.#rates = chart(rates, rate, mark, [
      ['reads', '--read'],
      ['writes', '--write'],
      ['errors', '--bad']
    ])
    this.#times = chart(times, latency, mark, [
      ['p50', '--read'],
      ['p99', '--write']
    ])
    const resize = (): void => {
      // The charts have no width while the key browser is shown.
      if (rates.clientWidth === 0) return
      this.#rates.setSize({ width: rates.clientWidth, height: HEIGHT_PX })
      this.#times.setSize({ width: times.clientWidth, height: HEIGHT_PX })
    }
    new ResizeObserver(resize).observe(rates)
  }

  /** @param changes newest first */
  show(traffic: TrafficHistory, changes: readonly ViewChangeEntry[]): void {
    this.#changes = changes
    this.#history = keepPeaks(this.#history, traffic)
    const { fromMs, windowMs, reads, writes, failed, p50Ms, p99Ms } = this.#history
    // Each point is drawn at the end of its window.
    const seconds = reads.map((_, index) => (fromMs + (index + 1) * windowMs) / 1000)
    const perSecond = (counts: readonly number[]): number[] => counts.map(value => (value * 1000) / windowMs)
    // A window without requests has no latency, and a window without errors leaves the baseline alone.
    const withGaps = (values: readonly number[]): (number | null)[] => values.map(value => value || null)
    this.#rates.setData([seconds, perSecond(reads), perSecond(writes), withGaps(perSecond(failed))])
    this.#times.setData([seconds, withGaps(p50Ms), withGaps(p99Ms)])
  }
}

function chart(
  target: HTMLElement,
  text: (value: number) => string,
  onDraw: (chart: UPlot) => void,
  series: readonly (readonly [label: string, color: string])[]
): UPlot {
  const colorOf = (name: string) => (): string => getComputedStyle(document.documentElement).getPropertyValue(name)
  const axis = {
    font: `11px ${getComputedStyle(target).fontFamily}`,
    stroke: colorOf('--quiet'),
    grid: { stroke: colorOf('--line'), width: 1 },
    ticks: { show: false }
  }
  return new UPlot(
    {
      width: Math.max(200, target.clientWidth),
      height: HEIGHT_PX,
      padding: [8, 14, 0, 0],
      cursor: { drag: { x: false, y: false } },
      scales: { y: { range: (_chart, _min, max) => [0, Math.max(1, (max ?? 0) * 1.1)] } },
      legend: { live: false },
      hooks: { draw: [onDraw] },
      axes: [
        {
          ...axis,
          size: 26,
          incrs: MINUTES,
          values: (_chart, ticks) =>
            ticks.map(at => new Date(at * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' }))
        },
        { ...axis, size: 56, values: (_chart, ticks) => ticks.map(text) }
      ],
      series: [
        { value: (_chart, at) => (at === null ? '' : new Date(at * 1000).toLocaleTimeString('en-GB')) },
        ...series.map(([label, color]) => ({
          label,
          stroke: colorOf(color),
          width: 1.75,
          // A value between two gaps has no line, so it needs a point.
          points: { show: false, size: 5, fill: colorOf(color), filter: isolatedPoints },
          value: (_chart: UPlot, value: number | null) => (value === null ? '' : text(value))
        }))
      ]
    },
    [[], ...series.map(() => [])],
    target
  )
}

/** Draws a line at each view change, with a tooltip, and with its epoch if there is room. */
function markChanges(chart: UPlot, changes: readonly ViewChangeEntry[]): void {
  const { min, max } = chart.scales.x!
  if (min == null || max == null) return
  const shown = changes.filter(({ atMs }) => atMs >= min * 1000)
  // The latest change may be newer than the last complete window.
  const positions = shown.map(({ atMs }) => chart.valToPos(Math.min(atMs / 1000, max), 'x'))
  const marks = shown.map((change, index) => {
    const text = `${timeOfDay(change.atMs)}, epoch ${change.epoch}: ${whatChanged(change)}`
    const label = positions[index]! - (positions[index + 1] ?? -Infinity) < LABEL_PX ? '' : change.epoch
    return html`<span class="view-mark" role="img" title=${text} aria-label=${text} style="left: ${positions[index]}px">${label}</span>`
  })
  render(marks, chart.over)
}

function isolatedPoints({ data }: UPlot, series: number): number[] {
  const values = [...data[series]!]
  return values.flatMap((value, at) => (value != null && values[at - 1] == null && values[at + 1] == null ? [at] : []))
}
