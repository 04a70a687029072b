/** Draws one cell per partition, in order, coloured by the partition's state or by its relation to a selected node. */
import type { Overview } from '../reports/overview.ts'

/** Each kind is also a CSS variable with its colour. Later kinds are drawn over earlier kinds. */
export const CELL_KINDS = Object.freeze([
  'elsewhere',
  'healthy',
  'follows',
  'leads',
  'incoming',
  'under-replicated',
  'leaderless',
  'moving',
  'stalled',
  'unavailable'
] as const)
export type CellKind = (typeof CELL_KINDS)[number]

/** Cells that need attention are at least this large, so that they stay visible among 65,536. */
const NOTABLE_PX_MIN = 3
const ROW_PX_MAX = 12

/** The most notable state of each partition. */
export function cellsByState({ leaders, stuck, stalled, moving, underReplicated }: Overview): CellKind[] {
  const cells = leaders.map((): CellKind => 'healthy')
  for (const partition of underReplicated) cells[partition] = 'under-replicated'
  for (const [partition, leader] of leaders.entries()) if (leader === -1) cells[partition] = 'leaderless'
  for (const partition of moving) cells[partition] = 'moving'
  for (const partition of stalled) cells[partition] = 'stalled'
  for (const partition of Object.keys(stuck)) cells[Number(partition)] = 'unavailable'
  return cells
}

/** How each partition relates to one node. */
export function cellsOfNode({ nodes, dead, leaders, holders, targets }: Overview, storeId: string): CellKind[] {
  const index = nodes.findIndex(node => node.storeId === storeId)
  const ofDead = new Set(dead.find(node => node.storeId === storeId)?.partitions)
  return leaders.map((leader, partition) => {
    if (index !== -1 && leader === index) return 'leads'
    if (holders[partition]!.includes(index) || ofDead.has(partition)) return 'follows'
    return targets[partition]?.includes(index) === true ? 'incoming' : 'elsewhere'
  })
}

/** A power of two that gives the map about four times as many columns as rows. */
export const columnsOf = (partitions: number): number =>
  Math.min(partitions, Math.max(32, 2 ** Math.ceil(Math.log2(partitions) / 2 + 1)))

export function partitionAt(canvas: HTMLCanvasElement, partitions: number, x: number, y: number): number {
  const columns = columnsOf(partitions)
  const cell = (at: number, size: number, cells: number): number =>
    Math.max(0, Math.min(cells - 1, Math.floor((at / size) * cells)))
  return cell(y, canvas.clientHeight, partitions / columns) * columns + cell(x, canvas.clientWidth, columns)
}

export function paintMap(canvas: HTMLCanvasElement, cells: readonly CellKind[], selected: number | undefined): void {
  const scale = devicePixelRatio
  const columns = columnsOf(cells.length)
  canvas.width = Math.round(canvas.clientWidth * scale)
  const width = canvas.width / Math.max(1, columns)
  const height = Math.max(1, Math.round(Math.min(width, ROW_PX_MAX * scale)))
  canvas.height = cells.length === 0 ? 0 : (height * cells.length) / columns
  canvas.style.height = `${canvas.height / scale}px`
  const context = canvas.getContext('2d')!
  const style = getComputedStyle(canvas)
  const gap = width >= 4 ? Math.round(scale) : 0
  const rectangle = (partition: number, least: number): [number, number, number, number] => {
    const column = partition % columns
    const x = Math.round(column * width)
    const y = Math.floor(partition / columns) * height
    return [x, y, Math.max(least, Math.round((column + 1) * width) - x - gap), Math.max(least, height - gap)]
  }
  for (const kind of CELL_KINDS) {
    context.fillStyle = style.getPropertyValue(`--${kind}`)
    const least = kind === 'unavailable' || kind === 'stalled' ? NOTABLE_PX_MIN * scale : 1
    for (const [partition, cell] of cells.entries()) if (cell === kind) context.fillRect(...rectangle(partition, least))
  }
  if (selected === undefined) return
  context.strokeStyle = style.color
  context.lineWidth = 2 * scale
  context.strokeRect(...rectangle(selected, NOTABLE_PX_MIN * scale))
}
