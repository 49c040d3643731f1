// Draws the DAG. Each peer has a lane, and each vertex stands to the right of its parents.
import type { Vertex } from 'waypost/dag'
import { $, avatar, el, lookOf } from '../shared/ui.ts'
import type { Booking, Peer } from './peer.ts'

const COLUMN_PX = 54
const LANE_PX = 40
const VERTEX_WIDTH_PX = 34

type Outcome = 'pending' | 'won' | 'lost'

interface Node {
  readonly vertex: Vertex<Booking>
  readonly element: HTMLElement
  readonly lane: number
  readonly column: number
  outcome: Outcome
}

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
    new ResizeObserver(scrollToNewest).observe($('#canvas'))
  }

  get pending(): Vertex<Booking>[] {
    const nodes = [...this.#nodes.values()]
    return nodes.filter(({ outcome }) => outcome === 'pending').map(({ vertex }) => vertex)
  }

  clear(): void {
    this.#nodes.clear()
    $('#vertices').replaceChildren()
    $('#edges').replaceChildren()
  }

  /** Adds a vertex, or updates it. One that is final when it arrives was never pending here. */
  show(vertex: Vertex<Booking>, outcome: Outcome): void {
    const node = this.#nodes.get(vertex.vertexId) ?? this.#add(vertex)
    node.outcome = outcome
    node.element.className = `vertex ${outcome}`
    node.element.title = `${this.#peers[node.lane]?.name}, ${vertex.value.seat}: ${outcome}`
  }

  #add(vertex: Vertex<Booking>): Node {
    // The parents of a race's first vertices belong to the race before it, and are not drawn.
    const parents = vertex.parents.flatMap((id) => this.#nodes.get(id) ?? [])
    const lane = this.#peers.findIndex(({ waypost }) => waypost.id === vertex.author)
    const sameLane = [...this.#nodes.values()].filter((node) => node.lane === lane)
    const column = Math.max(-1, ...[...parents, ...sameLane].map((node) => node.column)) + 1

    const element = el('li', '', vertex.value.seat)
    const node: Node = { vertex, element, lane, column, outcome: 'pending' }
    const { x, y } = centerOf(node)
    Object.assign(element.style, { left: `${x}px`, top: `${y}px` })
    element.style.setProperty('--peer', lookOf(this.#peers[lane]?.name).color)

    this.#nodes.set(vertex.vertexId, node)
    $('#vertices').append(element)
    $('#edges').append(...parents.map((parent) => drawEdge(parent, node)))
    scrollToNewest()

    return node
  }
}

function scrollToNewest(): void {
  $('#canvas').scrollLeft = $('#canvas').scrollWidth
}

function centerOf({ column, lane }: Node) {
  return { x: (column + 0.5) * COLUMN_PX, y: (lane + 0.5) * LANE_PX }
}

function drawEdge(parent: Node, child: Node): SVGPathElement {
  const [from, to] = [centerOf(parent), centerOf(child)]
  const [left, right] = [from.x + VERTEX_WIDTH_PX / 2, to.x - VERTEX_WIDTH_PX / 2]
  const middle = (left + right) / 2

  const path = document.createElementNS('http://www.w3.org/2000/svg', 'path')
  path.setAttribute(
    'd',
    `M${left} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${right} ${to.y}`,
  )
  return path
}
