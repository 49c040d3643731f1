// Creates clients that have a mailbox, and records what they receive on the channel 'mail'. Each
// client is closed when its test ends.

import { expect } from 'vitest'
import type { Channel, MailReceipt, ReadyWaypost, Via } from '../../../client/index.ts'
import { openClient } from '../../support/clients/clients.ts'
import type { NodeOptions } from '../../support/clients/relay-client.ts'
import { reportOf } from '../../support/clients/report.ts'

export interface MailPeer {
  readonly id: string
  readonly waypost: ReadyWaypost
  readonly mail: Channel
  readonly received: { message: unknown; from: string; id: string; via: Via }[]
  readonly receipts: MailReceipt[]
  /** Returns the messages that the client has received, without their senders. */
  messages(): unknown[]
  /** Removes the message listener that was added when the client was opened. */
  stopListening(): void
  listen(): void
  status(): ReturnType<typeof reportOf>['mail']
}

/**
 * Opens a client without waiting for its mailbox (see `hasMailbox`). Only a client with an identity
 * gets a mailbox.
 */
export async function openMailPeer(edge: string, options: NodeOptions): Promise<MailPeer> {
  const waypost = await openClient(edge, options)
  const mail = waypost.channel('mail')
  const received: MailPeer['received'] = []
  const receipts: MailReceipt[] = []
  const listen = () =>
    mail.on(
      'message',
      (message, { from, id, via }) => void received.push({ message, from: from.id, id, via }),
    )

  const stopListening = listen()
  mail.on('receipt', (receipt) => receipts.push(receipt))

  const messages = () => received.map(({ message }) => message)
  const status = () => reportOf(waypost).mail
  return {
    id: waypost.id,
    waypost,
    mail,
    received,
    receipts,
    messages,
    stopListening,
    listen,
    status,
  }
}

/** Resolves when others can send mail to this client. */
export async function hasMailbox({ status }: Pick<MailPeer, 'status'>): Promise<void> {
  await expect.poll(() => status()?.state).toBe('open')
}
