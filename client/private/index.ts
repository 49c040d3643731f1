// `waypost/private`: sends messages through three other peers, so that observers cannot tell who writes to
// whom.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { LAYERS } from '../../protocol/private/directory.ts'
import { checkChoice, checkOptions, hostOf, type Waypost, within } from '../core/index.ts'
import { AddressBook } from './address-book.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import { Directory } from './directory.ts'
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
 * Opens private routes. From then on, the client sends and receives one cell per tick until the routes are
 * closed. Only one tab per identity can have them open at a time.
 *
 * @example
 * const { channels, address, status } = await openPrivateRoutes(waypost)
 * routes.channel('tips').on('message', (text) => console.log(text))
 * const address = await routes.address()
 */
export async function openPrivateRoutes(
  waypost: Waypost,
  options: PrivateRoutesOptions = {},
): Promise<PrivateRoutes> {
  checkOptions('openPrivateRoutes', options, ['hop', 'trustedHops', 'shareAddress', 'timeoutMs', 'signal'])
  const {
    hop = typeof document === 'undefined',
    trustedHops = [],
    timeoutMs = OPEN_TIMEOUT_MS,
    signal,
  } = options
  if (typeof hop !== 'boolean') checkChoice('openPrivateRoutes: hop', hop, LAYERS)
  if (!Array.isArray(trustedHops))
    throw new TypeError('openPrivateRoutes: trustedHops must be an array of peer ids')
  const trusted = trustedHops.map((id: string) => {
    checkPeerId(id)
    return id
  })
  const host = hostOf(waypost, 'private')
  host.requireRight('mail')
  host.edges.forgetRefusal()
  const closing = new AbortController()
  const closed = AbortSignal.any([host.signal, closing.signal])
  const close = async () =>
    closing.abort(new WaypostError('closed', 'the private routes are closed', { hint: 'Open them again.' }))
  const hint = 'Close them there first.'
  let late = new WaypostError(
    'timeout',
    'openPrivateRoutes: this identity already has private routes open, here or in another tab',
    { hint },
  )
  const open = async () => {
    const unlock = await host.storage.lock('tab')
    if (closed.aborted) unlock()
    closed.throwIfAborted()
    closed.addEventListener('abort', unlock)
    late = new WaypostError('edge-unreachable', 'openPrivateRoutes: the edge did not return a list of hops')
    const [directory, book, seen] = await Promise.all([
      Directory.open(host, closed),
      AddressBook.open(host),
      Inbox.restore(host),
    ])
    const hopCode = hop === false ? undefined : await import('./hop.ts')
    closed.throwIfAborted()
    const wanted = typeof hop === 'string' ? hop : undefined
    return new Routes({
      host,
      closed,
      directory,
      book,
      seen,
      trusted,
      wanted,
      sharesAddress: options.shareAddress === true,
      Hop: hopCode?.RunningHop,
    })
  }
  try {
    const routes = await within('openPrivateRoutes', { timeoutMs, signal, closed, late: () => late }, open)
    const channel = ((name, options) => channels.open(name, options)) as PrivateRoutes['channel']
return { channel, address, status, close, [Symbol.asyncDispose]: close }
  } catch (error) {
    await close()
    throw error
  }
}
