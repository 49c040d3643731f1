// How a feed finds the vault behind a handle of the application's, and how the code for vaults is
// loaded. A page needs this file before its client has started, so it imports only types of them.

import type { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { type BaseWaypost, loadCode, withDownloadTimeout } from '../../../host/index.ts'
import type { DocumentTarget } from './document-url.ts'
import type { FirstView } from './first-view.ts'
import type { OpenVaults } from './open-vaults.ts'
import type { Vault } from './vault.ts'

/** Whatever opens a vault for the application: a document, or the feeds of a room. */
export interface VaultSource {
  readonly waypost: BaseWaypost
  readonly target: DocumentTarget
  readonly resource: { readonly error: WaypostError | undefined; readonly closed: AbortSignal }
  readonly firstView: FirstView

  /** Undefined until it has been loaded from this device. */
  readonly vault: Vault | undefined

  /** Resolves once we know that we are a member. Rejects if the source ends first. */
  readonly whenAdmitted: Promise<{ readonly vaults: OpenVaults; readonly vault: Vault }>
}

/** The keys are the handles of documents. */
export const sourcesByHandle = new WeakMap<object, VaultSource>()

/** Time for a page to show its stored documents, with which a download would compete. */
const PRELOAD_DELAY_MS = 500

/**
 * Returns a loader of code, which a page also runs by itself soon after it has started. The site
 * may be unreachable by the time of the application's first call.
 */
export function preload<Code>(download: () => Promise<Code>): () => Promise<Code> {
  const load = () => withDownloadTimeout(loadCode(download))

  // After a failure, the first call tries again, and reports the error.
  if (typeof location !== 'undefined') {
    setTimeout(() => load().catch(() => {}), PRELOAD_DELAY_MS)
  }

  return load
}
