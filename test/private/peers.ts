// Users and hops of private routes in this process, on a real edge.

import { openSuite } from '../../client/core/identity/identity.ts'
import { type ConnectOptions, connect, type Waypost } from '../../client/index.ts'
import {
  openPrivateRoutes,
  type PrivateChannel,
  type PrivateRoutes,
  type PrivateRoutesOptions,
} from '../../client/private/index.ts'
import { pureHash } from '../../protocol/core/crypto/noble.ts'
import { toySuite } from '../sim/toy-suite.ts'

export interface PrivatePeer {
  readonly waypost: Waypost
  readonly routes: PrivateRoutes
  readonly tips: PrivateChannel<string, string>
  readonly received: {
    readonly text: string
    readonly from: string
    readonly via: string
    readonly atMs: number
  }[]
}

/** The peer answers a request with its text in capitals. */
export async function openPeer(
  edge: string,
  options: PrivateRoutesOptions,
  how: ConnectOptions = {},
  connectWith = connect,
): Promise<PrivatePeer> {
  const waypost = await connectWith(edge, how)
  const routes = await openPrivateRoutes(waypost, options)
  const peer: PrivatePeer = { waypost, routes, tips: routes.channel('tips'), received: [] }
  peer.tips.on('message', (text, { from, via }) => {
    peer.received.push({ text, from: from.id, via, atMs: Date.now() })
    return text.toUpperCase()
  })
  return peer
}

export function persistedIn(directory: string, name: string): ConnectOptions {
  return { identity: { name, directory } as unknown as string }
}

/**
 * Replaces encryption in this process by the simulator's, which hides nothing. Signatures stay real.
 * With WebCrypto, twenty users in one process would miss their ticks on a busy machine. Returns a function that undoes it.
 */
export async function replaceEncryption(): Promise<() => void> {
  const suite = await openSuite()
  const real = { ...suite }
  const { aead, kem } = toySuite(suite.random)
  Object.assign(suite, { hash: pureHash, aead, kem })
  return () => void Object.assign(suite, real)
}
