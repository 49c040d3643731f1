// Helpers for the tests of attachments that use a real edge.

import { createHash } from 'node:crypto'
import { ADMIN_TOKEN } from '../../support/servers/cloud-edge.ts'

export async function digestOf(stream: ReadableStream<Uint8Array>): Promise<string> {
  const hash = createHash('sha256')
  await stream.pipeTo(new WritableStream({ write: (bytes) => void hash.update(bytes) }))
  return hash.digest('hex')
}

/** Reads the storage that attachments take from the edge's metrics. */
export async function storedBytesAt({ url }: { readonly url: string }): Promise<number> {
  const response = await fetch(new URL('/metrics?network=default', url), {
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}` },
  })
  return Number(/^waypost_attachment_bytes\S* (\d+)/m.exec(await response.text())?.[1])
}
