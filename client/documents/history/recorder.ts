// Writes everything that happens on a mail channel into its history: the messages that arrive, the
// ones that this client sends, and what becomes of those.
//
// A message with files carries a *stamp* (stamps.ts), whose id and time stay the same if its sender
// has to mail it twice.

import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import type { Channel, FeatureHost, To } from '../../core/index.ts'
import { getExtensions, parseRecipient, watchSends } from '../../core/internals.ts'
import type { SharedDocument } from '../api.ts'
import type { OpenedDocument } from '../sync-engine.ts'
import { ignoreIfSentLater } from './mailing.ts'
import { findStamp } from './stamps.ts'
import { encodeContent, type HistoryStore, receivedKey, sentKey } from './store.ts'
import { waitUntilSaved } from './wait-until-saved.ts'

interface Recording {
  readonly host: FeatureHost
  /** The document that holds the history. We record until it closes. */
  readonly document: SharedDocument
  readonly opened: OpenedDocument
  readonly store: HistoryStore
  readonly channel: Channel
  readonly channelName: string
}

/** The result of `channel.send()`, which has the id of the mail. */
type Sending = Promise<unknown> & { readonly id: string }

export function recordChannel(recording: Recording): void {
  recordArrivalsAtEdge(recording)
  const stopMessages = recordMessages(recording)
  const stopReceipts = recordReceipts(recording)
  const stopSendCalls = recordSendCalls(recording)

  recording.document.signal.addEventListener('abort', () => {
    stopSendCalls()
    stopMessages()
    stopReceipts()
  })
}

function recordMessages({ opened, store, channel }: Recording): () => void {
  // We store the message as it was sent, because the history applies the schema when it lists it.
  return channel.on('message', async (_output, { raw: content, id, from, to, sentAt }) => {
    const stamp = findStamp(content)
    const sender = from.userId ?? from.id

    // Only a copy of what the user has sent from another device names a recipient.
    const isOwn = to !== undefined
    const key = isOwn ? sentKey(id) : receivedKey(sender, stamp?.id ?? id)
    store.add(key, {
      userId: (to ?? from).userId,
      isOwn,
      encodedContent: encodeContent(content),
      sentAtMs: stamp?.writtenAtMs ?? sentAt.getTime(),
    })

    // Mail is deleted once this listener has finished, so the message must be saved by then.
    await waitUntilSaved(opened)
  })
}

/** Lists a message whenever anything in this client calls `send()` on a channel of this name. */
function recordSendCalls(recording: Recording): () => void {
  return watchSends(recording.host, (channelName, content, to, sending) => {
    // A message with a stamp comes from file-outbox.ts, which has listed it already.
    if (channelName === recording.channelName && findStamp(content) === undefined) {
      addOwnMessage(recording, content, to, sending)
    }
  })
}

function addOwnMessage(
  { host, store }: Recording,
  content: unknown,
  to: To | undefined,
  sending: Sending,
): void {
  // Invalid arguments leave nothing to list. `sending` reports them to the caller.
  const recipient = to && unlessThrown(() => parseRecipient(to))
  const encodedContent = unlessThrown(() => encodeContent(content))
  if (!recipient || encodedContent === undefined) {
    return
  }

  // If the message is addressed to a peer id, we look up the user to whom that belongs.
  const userId = recipient.userId ?? getExtensions(host).userOfKey?.(recipient.id as string)
  const key = sentKey(sending.id)
  store.add(key, { userId, isOwn: true, encodedContent, sentAtMs: Date.now() })

  sending.catch(ignoreIfSentLater).catch((error) => store.markFailed(key, error))
}

/** Changes a message from `pending` to `sent` once the edge has stored its mail. */
function recordArrivalsAtEdge({ host, document, store }: Recording): void {
  const markSent = (mailId: string) => {
    // The user may now close the page or sign out, so we upload this edit without the usual delay.
    if (store.markSent(mailId)) {
      document.sync().catch(host.report.failure('saving a mail history'))
    }
  }

  getExtensions(host).messageRouter?.watchSent(markSent, document.signal)
}

function recordReceipts({ store, channel }: Recording): () => void {
  // A `handled` receipt only means that the recipient's history has stored the message.
  return channel.on('receipt', ({ id, state, error }) =>
    store.recordReceipt(id, state === 'handled' ? 'delivered' : state, error),
  )
}
