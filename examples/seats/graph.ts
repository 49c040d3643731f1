// Draws the DAG. Each peer has a lane, and each vertex stands to the right of its parents.
// Bookings that a peer makes in quick succession share a vertex, and are drawn in one frame.
import type { Vertex } from 'waypost/dag'
import { $, avatar, el, lookOf } from '../shared/ui.ts'
import type { Booking, Peer } from './peer.ts'

const COLUMN_PX = 54
const LANE_PX = 40
const VERTEX_WIDTH_PX = 34

type Outcome = 'pending' | 'won' | 'lost'

interface Box {
  readonly booking: Vertex<Booking>
  readonly element: HTMLElement
  outcome: Outcome
}

interface Node {
  readonly element: HTMLElement
  readonly lane: number
  /** The column of its first booking. */
  readonly column: number
  /** By the `id` of the append. */
  readonly boxes: Map<string, Box>
}

const columnAfter = ({ column, boxes }: Node) => column + boxes.size

export class Graph {
  readonly #peers: readonly Peer[]
  /** By `vertexId`, which is how a vertex names its parents. */
  readonly #nodes = new Map<string, Node>()

  constructor(peers: readonly Peer[]) {
    this.#peers = peers

    const labels = peers.map(({ name }) => el('div', 'row', avatar(name), el('b', '', name)))
    $('#lanes').replaceChildren(...labels)
    $('.graph').style.setProperty('--lane', `${LANE_PX}px`)
    $('.graph').style.setProperty('--vertex-width', `${VERTEX_WIDTH_PX}px`)
    $('.graph').style.setProperty('--column', `${COLUMN_PX}px`)
    new ResizeObserver(scrollToNewest).observe($('#canvas'))
  }

  get pending(): Vertex<Booking>[] {
    const boxes = [...this.#nodes.values()].flatMap(({ boxes }) => [...boxes.values()])
    return boxes.filter(({ outcome }) => outcome === 'pending').map(({ booking }) => booking)
  }

  clear(): void {
    this.#nodes.clear()
    $('#vertices').replaceChildren()
    $('#edges').replaceChildren()
  }

  /** Adds a booking, or updates it. One that is final when it arrives was never pending here. */
  show(booking: Vertex<Booking>, outcome: Outcome): void {
    const node = this.#nodes.get(booking.vertexId) ?? this.#add(booking)
    const element = node.boxes.get(booking.id)?.element ?? el('span', '', booking.value.seat)
    element.className = `vertex ${outcome}`
    element.title = `${this.#peers[node.lane]?.name}, ${booking.value.seat}: ${outcome}`

    if (!node.boxes.has(booking.id)) {
      node.element.append(element)
      scrollToNewest()
    }

    node.boxes.set(booking.id, { booking, element, outcome })
    node.element.classList.toggle('shared', node.boxes.size > 1)
  }

  #add(vertex: Vertex<Booking>): Node {
    // The parents of a race's first vertices belong to the race before it, and are not drawn.
    const parents = vertex.parents.flatMap((id) => this.#nodes.get(id) ?? [])
    const lane = this.#peers.findIndex(({ waypost }) => waypost.id === vertex.author)
    const sameLane = [...this.#nodes.values()].filter((node) => node.lane === lane)
    const column = Math.max(0, ...[...parents, ...sameLane].map(columnAfter))

    const element = el('li', '')
    const node: Node = { element, lane, column, boxes: new Map() }
    const { x, y } = centerOf(column, lane)
    Object.assign(element.style, { left: `${x - VERTEX_WIDTH_PX / 2}px`, top: `${y}px` })
    element.style.setProperty('--peer', lookOf(this.#peers[lane]?.name).color)

    this.#nodes.set(vertex.vertexId, node)
    $('#vertices').append(element)
    $('#edges').append(...parents.map((parent) => drawEdge(parent, node)))

    return node
  }
}

function scrollToNewest(): void {
  $('#canvas').scrollLeft = $('#canvas').scrollWidth
}

function centerOf(column: number, lane: number) {
  return { x: (column + 0.5) * COLUMN_PX, y: (lane + 0.5) * LANE_PX }
}

function drawEdge(parent: Node, child: Node): SVGPathElement {
  const from = centerOf(columnAfter(parent) - 1, parent.lane)
  const to = centerOf(child.column, child.lane)
  const [left, right] = [from.x + VERTEX_WIDTH_PX / 2, to.x - VERTEX_WIDTH_PX / 2]
  const middle = (left + right) / 2

  const path = document.createElementNS('http://www.w3.org/2000/svg', 'path')
  path.setAttribute(
    'd',
    `M${left} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${right} ${to.y}`,
  )
  return path
}
