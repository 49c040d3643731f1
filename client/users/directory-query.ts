// Asks the edges' user directories for a user, by user id or by peer id. Only an edge with access
// control has a directory. A *guest* is a peer that may be there without a user.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { FeatureHost } from '../core/index.ts'
import { getAccount, getEdges } from '../core/internals.ts'
import { requestDirectory } from './requests.ts'

/** How long we wait for the edge to say whether it has access control. */
const EDGE_INFO_WAIT_MS = 2_000

export type Query = { readonly userId: string } | { readonly peer: PeerId }

export type DirectoryAnswer =
  /** `replacedAtMs` is set if we asked about an identity that this user has since replaced. */
  | { readonly kind: 'user'; readonly user: UserRecord; readonly replacedAtMs: number | undefined }
  | { readonly kind: 'guest' | 'notFound' }

interface ResponseBody {
  readonly user?: UserRecord
  readonly replacedAtMs?: number
  readonly isGuest?: boolean
}

export async function queryDirectory(host: FeatureHost, query: Query): Promise<DirectoryAnswer> {
  host.signal.throwIfAborted()
  const directory = await detectDirectory(host)

  // Without a directory, every peer is a guest. We also assume that if the edge does not say in
  // time, so that mail flows during an outage. A guest's mail is attributed to no user.
  if ('peer' in query && directory !== 'present') {
    return { kind: 'guest' }
  }

  return directory === 'absent' ? { kind: 'notFound' } : askEachEdge(host, query)
}

/** A client with neither a token nor a user is probably on an edge without access control. */
async function detectDirectory(host: FeatureHost): Promise<'present' | 'absent' | 'unknown'> {
  if (getAccount(host).hasToken || host.waypost.userId !== undefined) {
    return 'present'
  }

  const info = await withDeadline(host.edge.info(), EDGE_INFO_WAIT_MS, () => undefined)
  if (info === undefined) {
    return 'unknown'
  }

  return info.checksAccess ? 'present' : 'absent'
}

/** Asks the edges in turn, because a user may be known to only one of them so far. */
async function askEachEdge(host: FeatureHost, query: Query): Promise<DirectoryAnswer> {
  const { working } = getEdges(host)
  const edges = working.length > 0 ? working : [host.edge]
  const path = `v1/users?${new URLSearchParams(query)}`

  const failures: unknown[] = []
  let isGuest = false

  for (const edge of edges) {
    try {
      const body = await requestDirectory<ResponseBody>(edge, path)
      if (body.user !== undefined) {
        return { kind: 'user', user: body.user, replacedAtMs: body.replacedAtMs }
      }

      isGuest ||= body.isGuest === true
    } catch (error) {
      failures.push(error)
    }
  }

  if (isGuest) {
    return { kind: 'guest' }
  }

  // An edge that failed may know the user, so we cannot say that there is none.
  if (failures.length > 0) {
    throw failures[0]
  }

  return { kind: 'notFound' }
}
