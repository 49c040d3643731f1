// Parses a request that an always-on peer keep a document or some content. A request comes from the
// peer's options, from a message of one of its admins, or from its disk.

import { CID } from 'multiformats/cid'
import type { KeepRequest } from './api.ts'

const DOCUMENT_ID_BYTES = 32
/**
 * Matches the end of a document's URL, which is in base64url. An invite has 86 to 598 characters:
 * the document's id and a secret of 32 bytes each, and a name of up to 384 bytes. The id alone has
 * 43 characters, and is enough to name a document, for example to stop keeping it.
 */
const INVITE_FRAGMENT = /#waypost=([\w-]{86,598}|[\w-]{43})$/

type KeptItem =
  /** The name is logged, so it has only the document's id and not the invite's secret. */
  | { readonly kind: 'document'; readonly name: string; readonly invite: string }
  /** The name is the content's CID. */
  | { readonly kind: 'content'; readonly name: string }

/** Parses a request. Throws a TypeError if it names neither a document nor content. */
export function parseKeepRequest(request: KeepRequest): KeptItem {
  // The request may be a message from a peer, so its type cannot be trusted.
  const { document, content } = (request ?? {}) as Record<string, unknown>
  if (typeof document === 'string') {
    return parseInvite(document)
  }

  try {
    return { kind: 'content', name: CID.parse(content as string).toString() }
  } catch (cause) {
    throw new TypeError('expected the invite URL of a document, or a CID from dht.put()', { cause })
  }
}

function parseInvite(url: string): KeptItem {
  const [fragment, encoded] = INVITE_FRAGMENT.exec(url.trim()) ?? []
  if (fragment === undefined || encoded === undefined) {
    throw new TypeError(
      "a document needs an invite URL from members.invite('read'), which ends in #waypost= and a secret",
    )
  }

  const documentId = Buffer.from(encoded, 'base64url').toString('base64url', 0, DOCUMENT_ID_BYTES)
  return { kind: 'document', name: `#waypost=${documentId}`, invite: fragment }
}
