// The nodes of a Kademlia mesh, the record that Ada has published among them, and its lookups.

import { sleep } from '../../protocol/core/base/promises.ts'
import type { Place } from '../dht/locate.ts'
import type { Device } from './device/main.ts'
import { NAMES, type Peer, PeerGroup } from './peer-group.ts'

export const AUTHOR = 'Ada'
export const RECORD_NAME = 'news'
export const RECORD_VALUE = 'The hike starts at nine.'

/** These join after the record has been published, so they have to get it from others. */
const LATECOMERS = 4
const COPYING_MS = 3_000
/** Older lookups are forgotten. */
const LOOKUPS_MAX = 4

type Node = Peer & ReturnType<Device['startNode']>

export interface Lookup {
  readonly id: number
  readonly seeker: string
  readonly isEdgeCut: boolean
  readonly value: unknown
  readonly tookMs: number
  /** The peers in this tab that have answered with their copy. */
  readonly answeredBy: readonly string[]
}

export class DhtNodes extends PeerGroup<Node> {
  /** Set once the record is published, and all peers have joined. */
  place: Place | undefined
  /** Newest first. The first one is made by itself. */
  readonly lookups: Lookup[] = []
  /** The peer that makes the next lookup. */
  seeker = NAMES.at(-1) as string
  isLookingUp = false
  /** Other visitors may have left records with our peers, so we count those from before. */
  #heldBefore: ReadonlyMap<Node, number> | undefined

  protected createPeer(name: string, device: Device, edge: string): Node {
    return { name, ...device.startNode(edge) }
  }

  protected async begin(signal: AbortSignal): Promise<void> {
    await this.#join(this.peers.slice(0, -LATECOMERS), signal)

    const author = this.findPeer(AUTHOR)
    this.#heldBefore = new Map(this.peers.map((node) => [node, readMesh(node).held]))
    await author.dht().publish(RECORD_NAME, RECORD_VALUE)

    // The edge confirms the record while the mesh is still making its copies.
    await sleep(COPYING_MS, signal)
    await this.#join(this.peers.slice(-LATECOMERS), signal)
    this.place = await author.locate(RECORD_NAME)
    await this.lookUp()
  }

  async #join(nodes: readonly Node[], signal: AbortSignal): Promise<void> {
    await Promise.all(nodes.map(({ dht }) => dht().ready))
    await this.untilLinked(nodes, signal)
  }

  protected isOnline({ waypost }: Node): boolean {
    return waypost.state === 'online'
  }

  protected isHighlighted(node: Node): boolean {
    return readMesh(node).held > (this.#heldBefore?.get(node) ?? Infinity)
  }

  hasCopy(name: string): boolean {
    return this.isHighlighted(this.findPeer(name))
  }

  choose(seeker: string): void {
    this.seeker = seeker
    this.onChange()
  }

  /** The seeker knows only Ada's id and the record's name. */
  async lookUp(): Promise<void> {
    const { seeker, isEdgeCut } = this
    const authorId = this.findPeer(AUTHOR).waypost.id as string
    const answersBefore = this.peers.map((node) => readMesh(node).answered)
    const startedAtMs = performance.now()

    this.isLookingUp = true
    this.problem = undefined
    this.onChange()

    try {
      const { value } = await this.findPeer(seeker).dht().resolve(authorId, RECORD_NAME)
      const tookMs = performance.now() - startedAtMs
      const answeredBy = this.peers
        .filter((node, index) => readMesh(node).answered !== answersBefore[index])
        .map(({ name }) => name)

      const id = (this.lookups[0]?.id ?? 0) + 1
      this.lookups.unshift({ id, seeker, isEdgeCut, value, tookMs, answeredBy })
      this.lookups.splice(LOOKUPS_MAX)
    } catch (error) {
      this.showProblem(`${seeker} found nothing`, error)
    }

    this.isLookingUp = false
    this.onChange()
  }
}

/** Returns what a client's status report says about its node. */
function readMesh({ waypost }: Node): { held: number; answered: number } {
  const { mesh } = waypost.status().report as { mesh?: ReturnType<typeof readMesh> }
  return mesh ?? { held: 0, answered: 0 }
}
