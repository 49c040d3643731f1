// Implements the functions of `waypost/documents` that need a client that is ready. index.ts
// documents them, and loads this file on demand, so that it does not delay a stored copy.
//
// Most calls begin with `forgetRefusal()`. The client does not contact an edge that has refused it,
// but the user may have signed in since.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import {
  type CallOptions,
  checkOptions,
  getFeatureHost,
  loadCode,
  type Waypost,
  within,
} from '../core/index.ts'
import { getEdges } from '../core/internals.ts'
import type { DocumentMover } from '../users/index.ts'
import type { ListedDocument, ListListener, ListOptions } from './api.ts'
import { parseTarget } from './arguments.ts'
import { syncInBackground } from './background-sync.ts'
import { parseUrl } from './document-url.ts'
import { findAccess } from './find-access.ts'
import { OpenDocuments } from './open-documents.ts'

export { applyLaterCall, findDocument, startSyncing } from './start-syncing.ts'

/** How long `listDocuments` waits for changes to the list from the identity's other devices. */
const LIST_WAIT_MS = 3_000

const loadList = () => loadCode(() => import('./document-list.ts'))

export async function listDocuments(
  waypost: Waypost,
  options: ListOptions,
): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['deleted', 'timeoutMs', 'signal'])
  const host = getFeatureHost(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  getEdges(host).forgetRefusal()
  syncInBackground(documents)

  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: host.signal }, async () => {
    const list = await loadList()
    return list.listDocuments(documents, edgeWaitMs, options)
  })
}

export async function watchDocuments(
  waypost: Waypost,
  listener: ListListener,
  stopped: AbortSignal,
): Promise<void> {
  const host = getFeatureHost(waypost, 'documents')
  const documents = OpenDocuments.of(host)
  getEdges(host).forgetRefusal()
  syncInBackground(documents)

  const list = await loadList()
  await list.watchDocuments(documents, AbortSignal.any([host.signal, stopped]), listener)
}

export async function dismissDocument(
  waypost: Waypost,
  url: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('dismissDocument', options, ['timeoutMs', 'signal'])

  const id = parseUrl(String(url))?.id
  if (id === undefined) {
    throw new TypeError('dismissDocument: expected the `url` of a listed document')
  }

  const host = getFeatureHost(waypost, 'documents')
  await within('dismissDocument', { ...options, closed: host.signal }, async () => {
    const list = await loadList()
    await list.dismissDocument(OpenDocuments.of(host), toBase64url(id))
  })
}

export async function undeleteDocument(
  waypost: Waypost,
  nameOrUrl: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('undeleteDocument', options, ['timeoutMs', 'signal'])

  const target = parseTarget('undeleteDocument', nameOrUrl)
  const host = getFeatureHost(waypost, 'documents')
  getEdges(host).forgetRefusal()

  await within('undeleteDocument', { ...options, closed: host.signal }, async (signal) => {
    const { undelete } = await loadCode(() => import('./undelete.ts'))
    const found = await findAccess(host, target)
    await undelete(OpenDocuments.of(host), found, { ...options, signal })
  })
}

/** Moves the user's documents to the identity that replaces the current one. */
export const moveDocuments: DocumentMover = async (waypost, next) => {
  const { moveAll } = await loadCode(() => import('./replacement.ts'))
  return moveAll(waypost, next)
}
