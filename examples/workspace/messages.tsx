// Direct messages. They are mail, so they reach all of a user's devices, online or not. Mail keeps
// no history, so we file each message in a private document, which is the same on each of the
// user's devices.
import { useEffect } from 'react'
import type { Waypost, WaypostError } from 'waypost'
import { useChannel, useContent, useDocument, useListener } from 'waypost/react'
import { Composer, Heading, type Message, Messages, Problem, useAction } from './components.tsx'
import { person } from './team.ts'

interface DirectMessage extends Message {
  /** The other person in the conversation. */
  readonly partner: string
}

const RECEIPTS = {
  delivered: 'Delivered',
  read: 'Delivered',
  failed: 'Not delivered',
  expired: 'Expired',
}

export function useDirectMessages(waypost: Waypost, me: string) {
  const [history, { error }] = useDocument(waypost, 'direct-messages', { listed: false })
  // Mail waits until the history is open.
  const [mail] = useChannel<string>(waypost, history && 'direct-messages')
  const stored = history?.doc.getMap<DirectMessage>('messages')
  const notes = history?.doc.getMap<string>('notes')
  const seen = history?.doc.getMap<boolean>('seen')

  useListener(mail, 'message', (text, { id, from: { userId }, sentAt }) => {
    if (userId === undefined || typeof text !== 'string') return
    // Each of our devices gets the message. They all use the same key, so it is stored once.
    const key = `${userId} ${id}`
    stored?.set(key, { id: key, from: userId, partner: userId, text, sentAt: sentAt.getTime() })
  })
  useListener(mail, 'receipt', ({ id, state }) => void notes?.set(`${me} ${id}`, RECEIPTS[state]))

  const send = async (userId: string, text: string) => {
    if (mail === undefined) return
    const sending = mail.send(text, { to: { userId }, keepForNextLogin: true })
    const key = `${me} ${sending.id}`
    stored?.set(key, { id: key, from: me, partner: userId, text, sentAt: Date.now() })
    await sending.catch((error: WaypostError) => {
      if (error.messageId) {
        // The call has timed out, but the message stays in the outbox, even across a reload, and
        // its receipt comes later.
        return
      }
      notes?.set(key, RECEIPTS.failed)
      throw error
    })
  }

  const all = useContent(history, () =>
    [...(stored?.values() ?? [])]
      .sort((a, b) => a.sentAt - b.sentAt)
      .map((message) => ({
        ...message,
        note: message.from === me ? (notes?.get(message.id) ?? 'Not delivered yet') : undefined,
        isUnread: message.from !== me && !seen?.has(message.id),
      })),
  )
  const unread = (userId?: string) =>
    all?.filter(({ isUnread, partner }) => isUnread && partner === (userId ?? partner)).length ?? 0
  return { all, error, unread, send, markSeen: (id: string) => seen?.set(id, true) }
}

export function Conversation({
  messages,
  userId,
}: {
  messages: ReturnType<typeof useDirectMessages>
  userId: string
}) {
  const { name } = person(userId)
  const shown = messages.all?.filter(({ partner }) => partner === userId)
  const [send, { error }] = useAction((text: string) => messages.send(userId, text))
  useEffect(() => {
    for (const { id, isUnread } of shown ?? []) if (isUnread) messages.markSeen(id)
  })
  return (
    <>
      <Heading title={name}>
        Messages reach all of {name}’s devices, even those that are offline now.
      </Heading>
      <Messages messages={shown} empty={`This is the start of your conversation with ${name}.`} />
      <Problem error={error ?? messages.error} />
      <Composer label={`Message ${name}`} disabled={shown === undefined} onSend={send} />
    </>
  )
}
