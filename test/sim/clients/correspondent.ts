// A simulated user who sends mail, and records the messages and receipts that arrive.

import type { MailOptions, MailReceipt, To } from '../../../client/index.ts'
import { reportOf } from '../../support/clients/report.ts'
import { type Device, SECOND, type TabOptions } from './team.ts'

/** Opens a tab, and gives it the time to open its mailbox and to read what waits there. */
export async function openCorrespondent(device: Device, options?: TabOptions) {
  const tab = await device.open(options)
  const messages: unknown[] = []
  const receipts: MailReceipt[] = []

  const channel = await tab.run((waypost) => {
    const opened = waypost.channel('mail')
    opened.on('message', (message) => {
      messages.push(message)
    })
    opened.on('receipt', (receipt) => receipts.push(receipt))

    return opened
  })

  await device.team.advance(5 * SECOND)

  return {
    tab,
    id: tab.waypost.id,
    channel,
    messages,
    receipts,
    send: (message: unknown, how: MailOptions & { readonly to: To }) =>
      tab.run(() => channel.send(message, how)),
    status: () => tab.run((waypost) => reportOf(waypost).mail),
  }
}
