// What the shares that wait for a user cost their sender.

import { expect, it } from 'vitest'
import { ShareList } from '../../../../durable-objects/features/documents/share-list.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import type { Payments } from '../../../../protocol/core/edge/allowance/payments.ts'

it('charges the bytes of a share once, even if it is put twice at the same time', async () => {
  const rows = new Map<string, unknown>()
  const kv = {
    get: (key: string) => rows.get(key),
    put: (key: string, value: unknown) => rows.set(key, value),
    delete: (key: string) => rows.delete(key),
    list: () => [...rows],
  }
  const ctx = { storage: { kv }, waitUntil() {} } as unknown as DurableObjectState

  let chargedBytes = 0
  const payments = {
    async pay(_: unknown, { bytes }: { bytes: number }) {
      chargedBytes += bytes
    },
    refund(_: unknown, { bytes }: { bytes: number }) {
      chargedBytes -= bytes
    },
  }

  const shares = new ShareList(ctx, payments as unknown as Payments, () => {})
  const document = toBase64url(new Uint8Array(32))
  const share = { document, sender: 'ada', sealed: Uint8Array.of(1), atMs: 0 }
  const put = () => shares.put(share, 'local', { isNewObject: false })

  expect(await Promise.all([put(), put()])).toEqual([true, true])
  expect(chargedBytes).toBe(shares.frames()[0]?.length)
})
