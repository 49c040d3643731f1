// The limits of a user's inbox of shares, in the real Durable Object.

import { runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import type { DocumentLog } from '../../../../durable-objects/features/documents/index.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SHARE_BYTES_MAX } from '../../../../protocol/features/documents/shares.ts'

it('one sender gets 100 shares, more than 15 senders are needed to fill an inbox, and no share displaces another', async () => {
  const { DOCUMENT_LOGS } = env as unknown as { DOCUMENT_LOGS: DurableObjectNamespace<DocumentLog> }
  await runInDurableObject(
    DOCUMENT_LOGS.getByName(`default/${crypto.randomUUID()}`),
    async (inbox: DocumentLog, { storage }) => {
      const put = (sender: string) => {
        const document = toBase64url(crypto.getRandomValues(new Uint8Array(32)))
        return inbox.putShare(
          { document, sender, atMs: 0, sealed: new Uint8Array(SHARE_BYTES_MAX) },
          'local',
        )
      }

      const taken: number[] = []
      while (taken.at(-1) !== 0) {
        let count = 0
        while (await put(`sender ${taken.length}`)) {
          count++
        }

        taken.push(count)
      }

      expect(taken[0]).toBe(100)
      expect(taken.length - 1).toBeGreaterThan(15)
      expect([...storage.kv.list({ prefix: 'share/' })]).toHaveLength(
        taken.reduce((sum, count) => sum + count),
      )
    },
  )
})
