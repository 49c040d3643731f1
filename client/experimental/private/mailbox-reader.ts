// Reads this user's mailbox at the edge, where private messages wait if they could not be handed to
// us directly. Each encrypted message (an *envelope*) goes to inbox.ts, and stays in the mailbox
// until the application has handled it.
//
// The directory shows when some mailbox has got mail, but not whose. So all users then read theirs.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import {
  MAILBOX_DELETES_MAX,
  REFRESH_TICKS,
} from '../../../protocol/experimental/private/limits.ts'
import type { RoutesContext } from './context.ts'
import type { PrivateInbox } from './inbox.ts'
import { requestEdge } from './requests.ts'

interface MailboxPage {
  readonly envelopes: readonly { readonly id: string; readonly envelope: string }[]
  readonly cursor: string
}

interface Moment {
  readonly tick: number
  /** The streak of notices at the time (notices.ts), during which we cannot miss a confirmation. */
  readonly streak: number | undefined
  readonly mailCount: number
}

/** What we know about our mailbox at one edge. */
interface MailboxState {
  /** The envelopes that we are done with, and that the next request deletes. */
  readonly deletableIds: string[]
  cursor?: string
  /** The key that senders need to write to the mailbox, as we last set it. */
  accessKey?: Uint8Array
  /** When we sent our last request, if that found no new envelopes. */
  emptyAt?: Moment | undefined
}

export class MailboxReader {
  readonly #context: RoutesContext
  readonly #inbox: PrivateInbox
  #mailbox: MailboxState = { deletableIds: [] }
  /** How often the directory has shown that some mailbox got mail. */
  #mailCount = 0

  constructor(context: RoutesContext, inbox: PrivateInbox) {
    this.#context = context
    this.#inbox = inbox

    context.directory.onConfirmations((ids) => {
      if (ids.length > 0) {
        this.#mailCount++
      }
    })
  }

  /** Returns true once our mailbox at the edge accepts this access key. */
  isAccessKeySet(accessKey: Uint8Array): boolean {
    return this.#mailbox.accessKey !== undefined && equalBytes(accessKey, this.#mailbox.accessKey)
  }

  /** Called when the client switches to another edge, which has a separate mailbox. */
  onEdgeMoved(): void {
    this.#mailbox = { deletableIds: [] }
  }

  /** Call this in every round. It makes no request if we know that nothing has changed. */
  async syncIfDue(): Promise<void> {
    const { clock, directory, ownAddress } = this.#context
    const { emptyAt } = this.#mailbox
    const now = { tick: clock.tick, streak: directory.notices.streak, mailCount: this.#mailCount }

    const isStillEmpty =
      emptyAt?.streak !== undefined &&
      emptyAt.streak === now.streak &&
      emptyAt.mailCount === now.mailCount &&
      now.tick - emptyAt.tick < REFRESH_TICKS

    if (!isStillEmpty || !this.isAccessKeySet(ownAddress.accessKey)) {
      await this.#sync(now)
    }
  }

  /**
   * Updates the mailbox's access key if it has changed, deletes handled envelopes, and fetches the
   * next page.
   */
  async #sync(now: Moment): Promise<void> {
    const { host, closed, ownAddress } = this.#context
    const { mailboxSalt, accessKey } = ownAddress

    // If the edge moves during the request, the answer must update only the old edge's state.
    const mailbox = this.#mailbox
    const request = {
      // The edge derives the id of our mailbox from this and our peer id.
      salt: toBase64url(mailboxSalt),
      accessKey: this.isAccessKeySet(accessKey) ? undefined : toBase64url(accessKey),
      cursor: mailbox.cursor,
      handled: mailbox.deletableIds.slice(0, MAILBOX_DELETES_MAX),
    }

    const page = await requestEdge<MailboxPage>(host, 'mailbox', closed, request)
    mailbox.accessKey = accessKey
    mailbox.cursor = page.cursor
    mailbox.emptyAt = page.envelopes.length === 0 ? now : undefined
    mailbox.deletableIds.splice(0, request.handled.length)

    for (const { id, envelope } of page.envelopes) {
      const body = await this.#inbox.open(fromBase64url(envelope) ?? new Uint8Array())
      if (body === undefined) {
        mailbox.deletableIds.push(id)
        continue
      }

      // We do not wait for the application. After a failure, the envelope stays in the mailbox, so
      // the next session reads it again.
      this.#inbox
        .receive(body, 'mailbox')
        .then(() => mailbox.deletableIds.push(id))
        .catch(host.report.failure('receiving an envelope'))
    }
  }
}
