// Helpers for the document tests that use a real edge.

import { expect } from 'vitest'
import {
  type DocumentAccess,
  deriveMemberAccess,
} from '../../../client/features/documents/vault/access.ts'
import {
  type DocumentUrl,
  parseUrl,
} from '../../../client/features/documents/vault/document-url.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { LOG_START } from '../../../protocol/features/documents/entry.ts'
import {
  type DocumentFrame,
  encodeReadFrame,
  parseDocumentFrame,
  parsePage,
  READ_SUBPROTOCOL_PREFIX,
} from '../../../protocol/features/documents/frames.ts'
import { passFor } from '../../support/clients/passes.ts'

export { body, saved, shows, synced, text } from './contents.ts'

/** Resolves to the keys that a client uses to open the document at the given URL. */
export function accessOf(waypost: ReadyWaypost, link: string): Promise<DocumentAccess> {
  return deriveMemberAccess(getFeatureHost(waypost, 'documents'), parseUrl(link) as DocumentUrl)
}

/**
 * Reads a log from the start over a socket that never renews its lease, and sends the given
 * messages on that socket.
 */
export async function rawSocket(
  url: string,
  { id, self }: Pick<DocumentAccess, 'id'> & { self: Pick<DocumentAccess['self'], 'accessKey'> },
  {
    messages = [],
    token,
    path = toBase64url(id),
  }: { messages?: Uint8Array[]; token?: string; path?: string } = {},
) {
  const pass = await passFor(crypto.getRandomValues(new Uint8Array(32)))
  const read = encodeReadFrame({
    ...LOG_START,
    accessKey: self.accessKey,
    aclVersion: 0,
    checkpointSeq: 0,
  })
  const socket = new WebSocket(`${url.replace('http', 'ws')}/v1/documents/${path}`, [
    SUBPROTOCOL,
    PASS_SUBPROTOCOL_PREFIX + pass + (token ? `.${toBase64url(utf8(token))}` : ''),
    READ_SUBPROTOCOL_PREFIX + toBase64url(read),
  ])

  const received: Uint8Array[] = []
  socket.binaryType = 'arraybuffer'
  socket.onmessage = ({ data }) => typeof data !== 'string' && received.push(new Uint8Array(data))
  socket.onopen = () => {
    for (const message of messages) {
      socket.send(message.slice())
    }
  }

  const closed = new Promise((resolve) =>
    socket.addEventListener('close', ({ reason }) => resolve(reason)),
  )
  const frames = (kind: DocumentFrame['kind']) =>
    received
      .flatMap((bytes) => parseDocumentFrame(bytes) ?? [])
      .filter((frame) => frame.kind === kind)
  const firstPage = async () => {
    await expect.poll(() => frames('page').length).toBeGreaterThan(0)
    return parsePage((frames('page')[0] as DocumentFrame).payload)
  }

  return { socket, received, closed, frames, firstPage }
}
