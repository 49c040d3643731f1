// The entry point of `waypost/experimental/private`, which sends messages through three other peers
// (*hops*), so that observers cannot tell who writes to whom. To hide when it is communicating, a
// client sends one fixed-size packet (a *cell*) in every *tick* of a few seconds, even if it has
// nothing to say.
//
// `openPrivateRoutes` loads the list of hops and the stored state, and hands them to routes.ts.
// protocol/private/README.md gives an overview.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { LAYERS } from '../../protocol/private/directory.ts'
import {
  checkChoice,
  checkOptions,
  getFeatureHost,
  type HandleEvents,
  loadCode,
  openHandle,
  type Resource,
  type Waypost,
} from '../core/index.ts'
import { getEdges, isServer, lockLostError } from '../core/internals.ts'
import { AddressBook } from './address-book.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import { Directory } from './directory.ts'
import { HopLinks } from './hop-links.ts'
import { Inbox } from './inbox.ts'
import { Routes } from './routes.ts'

export type {
  PrivateChannel,
  PrivateRoutes,
  PrivateRoutesOptions,
  PrivateSendOptions,
  PrivateStatus,
} from './api.ts'

const OPEN_TIMEOUT_MS = 20_000

/**
 * Opens private routes. From then on, the client sends and receives one cell per tick until the
 * routes are closed. Only one tab per identity can have them open at a time.
 *
 * @example
 * const routes = await openPrivateRoutes(waypost)
 * routes.channel('tips').on('message', (text) => console.log(text))
 * const address = await routes.address()
 */
export async function openPrivateRoutes(
  waypost: Waypost,
  options: PrivateRoutesOptions = {},
): Promise<PrivateRoutes> {
  const { hop, trustedHops, timeoutMs, signal } = readOptions(options)

  const host = getFeatureHost(waypost, 'private')
  host.peers.requireRight('mail')
  getEdges(host).forgetRefusal() // The user may have signed in since an edge refused us.

  const create = async (resource: Resource<HandleEvents>) => {
    const { closed } = resource

    // Opening has two steps that can time out, and each sets the error that explains it.
    resource.timeoutError = openElsewhereError

    const onLost = () => void resource.end(lockLostError())
    const unlock = await host.storage.lock('tab', { onLost })
    if (closed.aborted) {
      unlock()
    }

    closed.throwIfAborted()
    resource.onEnd = unlock

    const noList = 'openPrivateRoutes: the edge did not return a list of hops'
    resource.timeoutError = () => new WaypostError('edge-unreachable', noList)

    const [directory, book, received] = await Promise.all([
      Directory.open(host, closed),
      AddressBook.open(host),
      Inbox.restore(host),
    ])

    // With `hop`, we also forward for others. A string asks for a *layer*: a place on their routes.
    const hopCode = hop === false ? undefined : await loadCode(() => import('./hop.ts'))
    closed.throwIfAborted()

    const links = new HopLinks(host, closed)
    const context = { host, closed, clock: directory.clock, directory, book, links }
    const wantedLayer = typeof hop === 'string' ? hop : undefined
    const runningHop = hopCode && new hopCode.RunningHop(context, wantedLayer)
    resource.setState('connected')

    return new Routes(context, received, runningHop, options)
  }

  return openHandle(host, {
    title: 'private routing',
    key: '', // Calls with the same key share what they open, and here all calls do.
    events: [],
    limits: signal ? { timeoutMs, signal } : { timeoutMs },
    settings: {
      hop: options.hop,
      // A second call must have the same settings, and an array can only be compared as text.
      trustedHops: `${trustedHops}`,
      shareAddress: options.shareAddress === true,
    },
    create,
    api: ({ channels, address, status }, handle) => {
      const channel = ((name, channelOptions) =>
        channels.open(name, channelOptions, handle)) as PrivateRoutes['channel']

      // `guard` ends calls of `address()` when the handle closes. Its options are argument 0.
      return handle.guard({ channel, address, status }, { address: 0 })
    },
  })
}

function openElsewhereError(): WaypostError {
  const problem = 'this identity already has private routes open in another tab'
  return new WaypostError('timeout', problem, { hint: 'Close them there first.' })
}

/** Validates the options, and fills in their defaults. */
function readOptions(options: PrivateRoutesOptions) {
  const names = ['hop', 'trustedHops', 'shareAddress', 'timeoutMs', 'signal'] as const
  checkOptions('openPrivateRoutes', options, names)

  const { hop = isServer(), trustedHops = [], timeoutMs = OPEN_TIMEOUT_MS, signal } = options
  if (typeof hop !== 'boolean') {
    checkChoice('openPrivateRoutes: hop', hop, LAYERS)
  }

  if (!Array.isArray(trustedHops)) {
    throw new TypeError('openPrivateRoutes: trustedHops must be an array of peer ids')
  }

  for (const id of trustedHops) {
    checkPeerId(id)
  }

  return { hop, trustedHops, timeoutMs, signal }
}
