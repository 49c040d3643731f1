// Tracks the front server's HTTP connections, to choose one to close when there are too many.
//
// Idle connections form one group, and the busy ones of each address form another. The largest
// group loses its oldest connection, so that a flood of either kind displaces only itself.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import {
  type AddressList,
  isAddressAllowed,
  parseAddressList,
  parseIpAddress,
} from '../protocol/core/edge/settings/address-list.ts'

/** One subscriber may have a whole /48 of IPv6 addresses, so we ignore the remaining bits. */
const IPV6_IGNORED_BITS = 80n

/** A bigint is the IPv4 address or IPv6 range of a busy connection. */
type Group = bigint | 'idle' | 'unknown'

export class HttpConnections {
  readonly #proxies: AddressList
  readonly #states = new Map<Duplex, { readonly group: Group; readonly unanswered: number }>()
  readonly #groups = new Map<Group, Set<Duplex>>()

  /** `proxies` lists the addresses and ranges of the trusted proxies, separated by commas. */
  constructor(proxies: string) {
    const parsed = parseAddressList(proxies)

    // Without an explicit list, no address is trusted.
    this.#proxies = parsed?.kind === 'only' ? parsed : { kind: 'only', ranges: [] }
  }

  get size(): number {
    return this.#states.size
  }

  /** Returns how many requests await their answer, or undefined for a deleted connection. */
  countUnanswered(client: Duplex): number | undefined {
    return this.#states.get(client)?.unanswered
  }

  add(client: Duplex): void {
    this.#moveTo(client, 'idle', 0)
  }

  beginRequest(incoming: IncomingMessage): void {
    const client = incoming.socket
    this.#moveTo(client, this.#findGroup(incoming), (this.countUnanswered(client) ?? 0) + 1)
  }

  endRequest(client: Duplex): void {
    const state = this.#states.get(client)
    if (state === undefined) {
      return
    }

    const unanswered = state.unanswered - 1
    this.#moveTo(client, unanswered > 0 ? state.group : 'idle', unanswered)
  }

  delete(client: Duplex): void {
    const state = this.#states.get(client)
    if (state === undefined) {
      return
    }

    const members = this.#groups.get(state.group)
    this.#states.delete(client)
    members?.delete(client)

    if (members?.size === 0) {
      this.#groups.delete(state.group)
    }
  }

  oldestOfLargestGroup(): Duplex | undefined {
    let largest = new Set<Duplex>()
    for (const members of this.#groups.values()) {
      if (members.size > largest.size) {
        largest = members
      }
    }

    const [oldest] = largest
    return oldest
  }

  #moveTo(client: Duplex, group: Group, unanswered: number): void {
    this.delete(client)
    this.#states.set(client, { group, unanswered })

    const members = this.#groups.get(group) ?? new Set()
    members.add(client)
    this.#groups.set(group, members)
  }

  /** Reads X-Forwarded-For from the right, for the same reason as workers/self-hosted.ts. */
  #findGroup({ headers, socket }: IncomingMessage): Group {
    const forwarded = headers['x-forwarded-for']?.toString().split(',') ?? []
    let addressText = socket.remoteAddress
    while (forwarded.length > 0 && isAddressAllowed(this.#proxies, addressText)) {
      addressText = forwarded.pop()?.trim()
    }

    const address = parseIpAddress(addressText ?? '')
    if (address === undefined) {
      return 'unknown'
    }

    const range = address >> IPV6_IGNORED_BITS
    const isIpv4 = range === 0n
    return isIpv4 ? address : range
  }
}
