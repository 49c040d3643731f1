// Runs the traffic of mailbox.faults.test.ts inside workerd, while mailbox objects are evicted.
// Depending on the test, their sockets stay open or are closed. Every confirmed put must be
// delivered in order, and stay on disk until then.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { ORIGIN } from '../../support/edge/request.ts'
import { upgrade } from '../../support/edge/socket.ts'
import { seeded } from '../../support/seeded-random.ts'
import type { MailOwner } from '../support/participants.ts'
import { Traffic } from '../traffic/traffic.ts'
import { CROWDED, sleep, type Transport } from '../traffic/transport.ts'
import { mailboxObject } from './mailbox-objects.edge.ts'

const here: Transport = {
  async request(path, init) {
    const response = await exports.default.fetch(ORIGIN + path, init as never)
    const text = await response.text()
    return { status: response.status, body: text === '' ? undefined : JSON.parse(text) }
  },
  async open(path, protocols, receiving) {
    const { webSocket } = await upgrade(path, protocols)
    if (webSocket === null) {
      throw new Error('the socket did not open')
    }

    let closed = false
    webSocket.addEventListener('message', ({ data }) => {
      if (data instanceof ArrayBuffer) {
        receiving.message(new Uint8Array(data))
      }
    })

    webSocket.addEventListener('close', () => {
      closed = true
      receiving.closed()
    })
    Object.assign(webSocket, { binaryType: 'arraybuffer' })
    webSocket.accept()

    return {
      send: (bytes) => {
        if (!closed) {
          webSocket.send(bytes)
        }
      },
      close: () => webSocket.close(),
    }
  },
}

function idsOnDisk({ id }: MailOwner): Promise<ReadonlySet<string>> {
  return runInDurableObject(mailboxObject(id), (_, { storage }) => {
    const rows = storage.sql
      .exec<{ id: ArrayBuffer }>("SELECT id FROM envelopes WHERE head != ''")
      .toArray()
    return new Set(rows.map((row) => toBase64url(new Uint8Array(row.id))))
  })
}

async function survives(webSockets: 'hibernate' | 'close', times: number): Promise<void> {
  const random = seeded(1)
  const traffic = await Traffic.begin({
    transport: here,
    senders: 8,
    owners: 3,
    seed: 1,
    pauseMs: 60,
  })
  const { ledger, mailboxes } = traffic
  let [evictions, found] = [0, 0]

  // The test continues until at least one eviction has happened while envelopes were on disk.
  const wasMuch = () => found > 0 && ledger.counts.answered > 100
  for (let time = 0; time < times || (!wasMuch() && time < 10 * times); time++) {
    const until = ledger.counts.answered + random() * 40
    while (ledger.counts.answered < until) {
      await sleep(2)
    }

    // Sometimes waits until the mailbox is empty, because that resets the sequence numbers.
    if (random() < 0.5) {
      traffic.pause(true)
      while (ledger.open.length > 0) {
        await sleep(2)
      }
    }

    const at = Math.floor(random() * mailboxes.length)
    const owner = mailboxes[at] as MailOwner
    ledger.run++

    // The eviction fails if the object is not currently running.
    const evicted = evictDurableObject(mailboxObject(owner.id), { webSockets })
    evictions += await evicted.then(
      () => 1,
      () => 0,
    )
    traffic.pause(false)
    const answered = [...ledger.envelopes.values()].filter(
      (item) => item.owner === at && item.answered,
    )
    const onDisk = await idsOnDisk(owner)

    for (const { id, line, sequence, ackedInRun } of answered) {
      if (ackedInRun === undefined && !onDisk.has(id)) {
        ledger.fault(`envelope ${sequence} of line ${line} is not on disk`)
      }
    }

    found += onDisk.size
  }

  await traffic.rest()
  expect(ledger.faults).toEqual([])
  expect(ledger.counts.delivered).toBe(ledger.counts.answered)

  // Checks that the run was meaningful: there was enough traffic, and most evictions hit a running
  // object.
  expect(wasMuch()).toBe(true)
  expect(evictions).toBeGreaterThan(ledger.run / 2)

  for (const owner of mailboxes) {
    expect((await idsOnDisk(owner)).size).toBe(0)
  }
}

// Each test takes five seconds, and several times as long on a busy machine.
const timeout = 180_000

describe('a mailbox that is evicted under load', () => {
  it('loses no envelope if its sockets stay open', { timeout }, () =>
    deployedWith(CROWDED, () => survives('hibernate', 8)),
  )

  it('loses no envelope if its sockets are closed', { timeout }, () =>
    deployedWith(CROWDED, () => survives('close', 8)),
  )
})
