// Starts senders and owners, which continue while a test kills the edge, and stops them at the end.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { passFor } from '../../support/clients/passes.ts'
import { seeded } from '../../support/seeded-random.ts'
import { type MailOwner, newOwner } from '../support/participants.ts'
import { Ledger } from './ledger.ts'
import { HomeOwner, PageOwner, type Reader } from './owners.ts'
import { Sender } from './senders.ts'
import { sleep, type Transport } from './transport.ts'

export interface TrafficOptions {
  readonly transport: Transport
  readonly senders: number
  readonly owners: number
  readonly seed: number
  readonly pauseMs: number
}

const LINES = 3
const REST_MS_MAX = 60_000

export class Traffic {
  readonly ledger: Ledger
  readonly mailboxes: readonly MailOwner[]
  readonly #senders: readonly Sender[]
  readonly #owners: readonly Reader[]

  private constructor(ledger: Ledger, mailboxes: readonly MailOwner[], options: TrafficOptions) {
    const { transport, seed, pauseMs } = options
    this.ledger = ledger
    this.mailboxes = mailboxes

    // The last owner reads pages over HTTP instead of using a socket.
    this.#owners = mailboxes.map((owner, number) => {
      const own = { number, owner, transport, ledger, random: seeded(seed + 1_000 + number) }
      return (number === mailboxes.length - 1 ? new PageOwner(own) : new HomeOwner(own)).begin()
    })
    this.#senders = Array.from({ length: options.senders }, (_, number) => {
      const random = seeded(seed + number)
      return new Sender({
        number,
        lines: LINES,
        transport,
        owners: mailboxes,
        ledger,
        random,
        pauseMs,
      })
    })
  }

  static async begin(options: TrafficOptions): Promise<Traffic> {
    const mailboxes = await Promise.all(Array.from({ length: options.owners }, () => newOwner()))
    for (const owner of mailboxes) {
      const body = JSON.stringify({ keys: [toBase64url(owner.accessKey)], strangers: true })
      const response = await options.transport.request(
        `/v1/mailboxes/${owner.text}/access?network=${owner.network}`,
        {
          method: 'PUT',
          headers: {
            'Content-Type': 'application/json',
            Authorization: `Bearer ${await passFor(owner.id, { network: owner.network })}`,
          },
          body: new TextEncoder().encode(body),
        },
      )

      if (response.status !== 204) {
        throw new Error(`the mailbox did not open: ${response.status}`)
      }
    }

    return new Traffic(new Ledger(), mailboxes, options)
  }

  pause(paused: boolean): void {
    for (const sender of this.#senders) {
      sender.paused = paused
    }
  }

  /**
   * Stops the senders, and waits until everything is delivered and acknowledged. Anything still
   * missing is reported as a fault.
   */
  async rest(): Promise<void> {
    const deadlineMs = performance.now() + REST_MS_MAX
    const stopping = Promise.all(this.#senders.map((sender) => sender.stop()))
    await Promise.race([stopping, sleep(REST_MS_MAX)])

    for (const owner of this.#owners) {
      owner.hurry()
    }

    while (this.ledger.open.length > 0 && performance.now() < deadlineMs) {
      await sleep(50)
    }

    await Promise.all(this.#owners.map((owner) => owner.stop()))
    this.ledger.close()
  }
}
