// Tracks the front server's HTTP connections, to choose one to close when there are too many.
//
// Idle connections form one group, and the busy ones of each address form another. The largest
// group loses its least recently used connection, so that a flood of either kind displaces only
// itself.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import {
  type AddressList,
  isAddressAllowed,
  parseAddressList,
  parseIpAddress,
} from '../protocol/core/edge/settings/filter-lists.ts'

/** One subscriber may have a whole /48 of IPv6 addresses, so we ignore the remaining bits. */
const IPV6_IGNORED_BITS = 80n
const NO_PROXIES: AddressList = { kind: 'only', ranges: [] }

/** The IPv4 address or IPv6 range that a request comes from. */
export type AddressGroup = bigint | 'unknown'
type Group = AddressGroup | 'idle'

export class HttpConnections {
  readonly #trustedProxies: AddressList
  readonly #states = new Map<Duplex, { readonly group: Group; readonly unanswered: number }>()
  /** Each set is in the order in which its connections last began or ended a request. */
  readonly #groups = new Map<Group, Set<Duplex>>()

  /** `trustedProxies` lists IP addresses and ranges, separated by commas. It may be empty. */
  constructor(trustedProxies: string) {
    const list = trustedProxies === '' ? NO_PROXIES : parseAddressList(trustedProxies)

    // The other kinds of list allow everyone, or everyone but a few, which would be unsafe here.
    if (list?.kind !== 'only') {
      throw new RangeError(`"${trustedProxies}" is not a list of IP addresses`)
    }

    this.#trustedProxies = list
  }

  get size(): number {
    return this.#states.size
  }

  /** Returns how many requests await their answer, or undefined for a deleted connection. */
  countUnanswered(socket: Duplex): number | undefined {
    return this.#states.get(socket)?.unanswered
  }

  add(socket: Duplex): void {
    this.#moveTo(socket, 'idle', 0)
  }

  /** Returns where the request comes from. */
  beginRequest(incoming: IncomingMessage): AddressGroup {
    const socket = incoming.socket
    const address = this.#findGroup(incoming)
    this.#moveTo(socket, address, (this.countUnanswered(socket) ?? 0) + 1)

    return address
  }

  endRequest(socket: Duplex): void {
    const state = this.#states.get(socket)
    if (state === undefined) {
      return
    }

    const unanswered = state.unanswered - 1
    this.#moveTo(socket, unanswered > 0 ? state.group : 'idle', unanswered)
  }

  delete(socket: Duplex): void {
    const state = this.#states.get(socket)
    if (state === undefined) {
      return
    }

    const members = this.#groups.get(state.group)
    this.#states.delete(socket)
    members?.delete(socket)

    if (members?.size === 0) {
      this.#groups.delete(state.group)
    }
  }

  chooseOneToClose(): Duplex | undefined {
    let largest = new Set<Duplex>()
    for (const members of this.#groups.values()) {
      if (members.size > largest.size) {
        largest = members
      }
    }

    const [leastRecentlyUsed] = largest
    return leastRecentlyUsed
  }

  #moveTo(socket: Duplex, group: Group, unanswered: number): void {
    this.delete(socket)
    this.#states.set(socket, { group, unanswered })

    const members = this.#groups.get(group) ?? new Set()
    members.add(socket)
    this.#groups.set(group, members)
  }

  #findGroup({ headers, socket }: IncomingMessage): AddressGroup {
    // Each proxy appends its sender to X-Forwarded-For, but a client can forge the earlier entries.
    // So we walk from the right, and only for as long as the sender is a trusted proxy.
    const forwarded = headers['x-forwarded-for']?.toString().split(',') ?? []
    let addressText = socket.remoteAddress
    while (forwarded.length > 0 && isAddressAllowed(this.#trustedProxies, addressText)) {
      addressText = forwarded.pop()?.trim()
    }

    const address = parseIpAddress(addressText ?? '')
    if (address === undefined) {
      return 'unknown'
    }

    // IPv4 addresses are parsed into ::ffff:0:0/96, where all the bits that we keep are zero.
    const range = address >> IPV6_IGNORED_BITS
    const isIpv4 = range === 0n
    return isIpv4 ? address : range
  }
}
