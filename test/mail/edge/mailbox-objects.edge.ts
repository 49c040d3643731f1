// Calls the Durable Objects of mailboxes directly, and reads their storage.

import { runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { mailboxObjectName } from '../../../protocol/mail/mailbox/object-name.ts'
import type { EnvelopeEntry } from '../../../protocol/mail/mailbox/types.ts'

const bindings = env as unknown as Readonly<
  Record<'MAILBOXES' | 'SERVICE_OBJECTS', DurableObjectNamespace>
>

export function mailboxObject(
  id: Uint8Array | PeerId,
  network = 'default',
  slot = 0,
): DurableObjectStub {
  return bindings.MAILBOXES.getByName(mailboxObjectName(network, id, slot))
}

export const metricsObject = () => bindings.SERVICE_OBJECTS.getByName('#metrics')

export interface OnDisk {
  readonly bytes: number
  readonly tables: readonly string[]
  readonly envelopes: number
  readonly alarmMs: number | null
}

export function onDisk(id: Uint8Array | PeerId, network?: string): Promise<OnDisk> {
  return runInDurableObject(mailboxObject(id, network), async (_, { storage }) => {
    const names = storage.sql.exec<{ name: string }>(
      "SELECT name FROM sqlite_master WHERE type = 'table'",
    )
    const tables = names.toArray().map(({ name }) => name)
    const count = () =>
      storage.sql.exec<{ n: number }>("SELECT count(*) AS n FROM envelopes WHERE head != ''").one()
        .n

    return {
      bytes: storage.sql.databaseSize,
      tables: tables.filter((name) => !name.startsWith('_')),
      envelopes: tables.includes('envelopes') ? count() : 0,
      alarmMs: await storage.getAlarm(),
    }
  })
}

/**
 * Makes envelopes expire. A test cannot move an object's clock, so this changes the stored expiry
 * times.
 */
export function letEnd(
  id: Uint8Array | PeerId,
  network: string,
  which: (head: EnvelopeEntry) => boolean = () => true,
): Promise<void> {
  return runInDurableObject(mailboxObject(id, network), (_, { storage }) => {
    const query = "SELECT row_id AS rowId, head FROM envelopes WHERE head != ''"
    for (const { rowId, head } of storage.sql
      .exec<{ rowId: number; head: string }>(query)
      .toArray()) {
      if (which(JSON.parse(head))) {
        storage.sql.exec(
          "UPDATE envelopes SET head = json_set(head, '$.expiresAtMs', 1000) WHERE row_id = ?",
          rowId,
        )
      }
    }
  })
}
