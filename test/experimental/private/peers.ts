// Opens users and hops of private routes in the test's own process, and connects them to a real
// edge.

import { openSuite } from '../../../client/core/identity/open-suite.ts'
import {
  openPrivateRoutes,
  type PrivateChannel,
  type PrivateRoutes,
  type PrivateRoutesOptions,
} from '../../../client/experimental/private/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { pureHash } from '../../../protocol/core/crypto/noble-classical.ts'
import { toySuite } from '../../sim/toy-suite.ts'
import type { ConnectOptions } from '../../support/clients/connect.ts'
import { connect } from '../../support/clients/connect.ts'

export interface PrivatePeer {
  readonly waypost: ReadyWaypost
  readonly routes: PrivateRoutes
  readonly tips: PrivateChannel<string, string>
  readonly received: {
    readonly text: string
    readonly from: string
    readonly via: string
    readonly atMs: number
  }[]
}

/** Opens a peer that answers each request with the same text in upper case. */
export async function openPeer(
  edge: string,
  options: PrivateRoutesOptions,
  how: ConnectOptions = {},
  connectWith = connect,
): Promise<PrivatePeer> {
  const waypost = await connectWith(edge, how)
  const routes = await openPrivateRoutes(waypost, options).ready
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
 * Replaces encryption in this process with the simulator's fake cipher, and returns a function that
 * restores the real one. Signatures stay real. With real encryption, twenty users in one process
 * would miss their ticks on a busy machine.
 */
export async function replaceEncryption(): Promise<() => void> {
  const suite = await openSuite()
  const real = { ...suite }
  const { aead, kem } = toySuite(suite.random)
  Object.assign(suite, { hash: pureHash, aead, kem })

  return () => void Object.assign(suite, real)
}
