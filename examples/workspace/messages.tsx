// Direct messages. They are mail, so they wait for a user who is offline or has never signed in.
//
// Mail keeps no history, so we file each message in a private document, which is the same on each
// of the user's devices. That gives up mail's forward secrecy: whoever gets the user's keys can
// read the history, and that includes our server.
import { useEffect } from 'react'
import type { Waypost, WaypostError } from 'waypost'
import { type Attachment, attachments } from 'waypost/attachments'
import { useChannel, useContent, useDocument, useListener } from 'waypost/react'
import { Heading, Problem, useAction } from './components.tsx'
import { Composer, type Message, Messages } from './posts.tsx'
import { person } from './team.ts'
import { Verification } from './verification.tsx'

interface Mail {
  readonly text: string
  readonly photo?: Attachment | undefined
}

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

export type DirectMessages = ReturnType<typeof useDirectMessages>

export function useDirectMessages(waypost: Waypost, me: string) {
  const [history, { error }] = useDocument(waypost, 'direct-messages', { listed: false })
  const stored = history?.doc.getMap<DirectMessage>('messages')
  const notes = history?.doc.getMap<string>('notes')
  const seen = history?.doc.getMap<boolean>('seen')

  // Mail waits until the history is open.
  const [mail] = useChannel<Mail>(waypost, history && 'direct-messages')

  useListener(mail, 'message', ({ text, photo }, { id, from: { userId }, sentAt }) => {
    if (userId === undefined || typeof text !== 'string') {
      return
    }

    // Each of our devices gets the message. They all use the same key, so it is stored once.
    const key = `${userId} ${id}`
    stored?.set(key, {
      id: key,
      from: userId,
      partner: userId,
      text,
      photo,
      sentAt: sentAt.getTime(),
    })
  })

  useListener(mail, 'receipt', ({ id, state }) => {
    notes?.set(`${me} ${id}`, RECEIPTS[state])
  })

  const send = async (userId: string, content: Mail) => {
    if (mail === undefined) {
      throw new Error('Your messages are still loading.')
    }

    const sending = mail.send(content, { to: { userId } })
    const key = `${me} ${sending.id}`
    stored?.set(key, { ...content, id: key, from: me, partner: userId, sentAt: Date.now() })

    await sending.catch((error: WaypostError) => {
      // After a timeout the message stays in the outbox, and its receipt comes later.
      const isStillQueued = error.messageId !== undefined
      if (!isStillQueued) {
        notes?.set(key, RECEIPTS.failed)
        throw error
      }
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

  const unread = all?.filter(({ isUnread }) => isUnread) ?? []
  return { all, unread, error, send, markSeen: (id: string) => seen?.set(id, true) }
}

interface Props {
  waypost: Waypost
  messages: DirectMessages
  userId: string
}

export function Conversation({ waypost, messages, userId }: Props) {
  const { name } = person(userId)
  const shown = messages.all?.filter(({ partner }) => partner === userId)

  const [send, { error }] = useAction((text: string, photo?: Attachment) =>
    messages.send(userId, { text, photo }),
  )

  useEffect(() => {
    for (const { id, partner } of messages.unread) {
      if (partner === userId) {
        messages.markSeen(id)
      }
    }
  })

  return (
    <>
      <Heading title={name}>
        Messages wait up to a week for {name}, even before the first sign-in. Photos last a week.
      </Heading>
      <Verification waypost={waypost} userId={userId} />
      <Messages
        waypost={waypost}
        messages={shown}
        empty={`This is the start of your conversation with ${name}.`}
      />
      <Problem error={error ?? messages.error} />
      <Composer
        label={`Message ${name}`}
        disabled={shown === undefined}
        upload={(file) => attachments.upload(waypost, file)}
        onSend={send}
      />
    </>
  )
}
