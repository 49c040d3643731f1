// The WebTorrent tracker protocol: counts the members of swarms, and relays their offers and answers.

import { type JsonFields, jsonFields } from '../core/json-socket.ts'
import { type Random, randomU32 } from '../core/machine-interface.ts'
import {
  TRACKER_INTERVAL_SECONDS,
  TRACKER_OFFERS_MAX,
  TRACKER_RECEIVERS_MAX,
  TRACKER_SWARMS_MAX,
  TRACKER_WARM_UP,
} from './limits.ts'

interface Member {
  readonly peerId: string
  /** Orders the sockets with the same peer id. The first to announce it has the lowest rank. */
  readonly rank: number
  readonly isSeeder: boolean
  readonly announces: number
  /** Offers go to the other members in rotation, so a client with one offer at a time reaches them all. */
  cursor: number
}

/** The swarms of one socket, by info hash. The host saves them with the socket. */
export type JoinedSwarms = Map<string, Member>

type Messages<Socket> = readonly (readonly [to: Socket, message: object])[]

/** Info hashes and ids have twenty bytes, with one character for each. */
const isId = (value: unknown): value is string => typeof value === 'string' && value.length === 20

export class Swarms<Socket> {
  readonly #swarms = new Map<string, Map<Socket, Member>>()
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  get size(): number {
    return this.#swarms.size
  }

  restore(socket: Socket, joined: JoinedSwarms): void {
    for (const [hash, member] of joined) this.#join(socket, hash, member)
  }

  remove(socket: Socket, joined: JoinedSwarms): void {
    for (const hash of joined.keys()) this.#leave(socket, hash)
  }

  /** Updates `joined`, and returns the messages to send. */
  receive(socket: Socket, joined: JoinedSwarms, fields: JsonFields): Messages<Socket> {
    const { action, info_hash: hash, peer_id: peerId } = fields
    if (action === 'scrape') return [[socket, this.#scrape(hash)]]
    if (action !== 'announce' || !isId(hash) || !isId(peerId))
      return [[socket, { 'failure reason': 'invalid action, info_hash or peer_id' }]]
    const known = joined.get(hash)
    if (fields.answer !== undefined) return known === undefined ? [] : this.#answer(hash, known, fields)
    if (fields.event === 'stopped') {
      joined.delete(hash)
      this.#leave(socket, hash)
      return [[socket, this.#reply(hash)]]
    }
    if (known === undefined && joined.size >= TRACKER_SWARMS_MAX)
      return [[socket, { action, info_hash: hash, 'failure reason': 'too many swarms on this socket' }]]
    const isSeeder = fields.left === 0 || fields.event === 'completed'
    const announces = (known?.announces ?? 0) + 1
    const rank =
      known?.peerId === peerId ? known.rank : (this.#withId(hash, peerId).at(-1)?.[1].rank ?? 0) + 1
    const member = { peerId, rank, isSeeder, announces, cursor: known?.cursor ?? randomU32(this.#random) }
    joined.set(hash, member)
    this.#join(socket, hash, member)
    const interval =
      announces < TRACKER_WARM_UP.announces ? TRACKER_WARM_UP.intervalSeconds : TRACKER_INTERVAL_SECONDS
    return [[socket, this.#reply(hash, interval)], ...this.#offers(hash, member, fields.offers)]
  }

  #offers(hash: string, from: Member, offers: unknown): Messages<Socket> {
    if (!Array.isArray(offers)) return []
    const others = this.#members(hash).filter(([, { peerId }]) => peerId !== from.peerId)
    return offers.slice(0, Math.min(others.length, TRACKER_OFFERS_MAX)).flatMap((offer) => {
      const message = relayed('offer', hash, from, jsonFields(offer))
      const to = others[from.cursor++ % others.length]
      return message && to ? [[to[0], message] as const] : []
    })
  }

  /** Several sockets can have the id, because a client may reconnect before its old socket closes. */
  #answer(hash: string, from: Member, fields: JsonFields): Messages<Socket> {
    const message = relayed('answer', hash, from, fields)
    if (message === undefined) return []
    return this.#withId(hash, fields.to_peer_id)
      .slice(0, TRACKER_RECEIVERS_MAX)
      .map(([socket]) => [socket, message])
  }

  #reply(hash: string, interval = TRACKER_INTERVAL_SECONDS): object {
    return { action: 'announce', info_hash: hash, interval, ...this.#counts(hash) }
  }

  /** A scrape without hashes lists nothing, because a hash is enough to join its swarm. */
  #scrape(wanted: unknown): object {
    const hashes = new Set([wanted].flat().slice(0, TRACKER_SWARMS_MAX).filter(isId))
    const files = [...hashes].map((hash) => [hash, { ...this.#counts(hash), downloaded: 0 }])
    return { action: 'scrape', files: Object.fromEntries(files) }
  }

  #counts(hash: string): { readonly complete: number; readonly incomplete: number } {
    const counts = { complete: 0, incomplete: 0 }
    for (const { isSeeder } of this.#swarms.get(hash)?.values() ?? [])
      counts[isSeeder ? 'complete' : 'incomplete']++
    return counts
  }

  #members(hash: string): readonly (readonly [Socket, Member])[] {
    return [...(this.#swarms.get(hash) ?? [])]
  }

  #withId(hash: string, id: unknown): readonly (readonly [Socket, Member])[] {
    return this.#members(hash)
      .filter(([, { peerId }]) => peerId === id)
      .sort(([, a], [, b]) => a.rank - b.rank)
  }

  #join(socket: Socket, hash: string, member: Member): void {
    this.#swarms.set(hash, (this.#swarms.get(hash) ?? new Map()).set(socket, member))
  }

  #leave(socket: Socket, hash: string): void {
    const swarm = this.#swarms.get(hash)
    swarm?.delete(socket)
    if (swarm?.size === 0) this.#swarms.delete(hash)
  }
}

/** Copies only the known fields. Returns undefined if one is invalid. */
function relayed(
  type: 'offer' | 'answer',
  hash: string,
  from: Member,
  fields: JsonFields,
): object | undefined {
  const { sdp } = jsonFields(fields[type])
  if (typeof sdp !== 'string' || typeof fields.offer_id !== 'string') return undefined
  return {
    action: 'announce',
    info_hash: hash,
    peer_id: from.peerId,
    offer_id: fields.offer_id,
    [type]: { type, sdp },
  }
}
