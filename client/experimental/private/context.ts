// The services that all parts of private routes share.

import type { Random } from '../../../protocol/core/base/machine-interface.ts'
import type { FeatureHost } from '../../host/index.ts'
import type { AddressBook } from './address-book.ts'
import type { Directory } from './directory.ts'
import type { HopLinks } from './hop-links.ts'
import type { OwnAddress } from './own-address.ts'
import type { TickClock } from './tick-clock.ts'

export interface RoutesContext {
  readonly host: FeatureHost
  /** Aborted when the routes or the client close. */
  readonly closed: AbortSignal
  readonly clock: TickClock
  readonly directory: Directory
  readonly links: HopLinks
  readonly ownAddress: OwnAddress
  readonly addressBook: AddressBook
}

/**
 * Routes, delays and the order of cells must not be predictable, so `Math.random` is not enough.
 */
export const secureRandom: Random = () =>
  (crypto.getRandomValues(new Uint32Array(1))[0] as number) / 2 ** 32
