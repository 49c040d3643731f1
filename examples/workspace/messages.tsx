// Direct messages. They are mail, so they wait for a user who is offline or has never signed in.
//
// Their history is the same on each of the user's devices. It has no forward secrecy: whoever gets
// the user's keys can read it, and that includes our server.
import { useEffect } from 'react'
import type { Waypost } from 'waypost'
import { type Attachment, attachments } from 'waypost/attachments'
import type { HistoryMessage } from 'waypost/documents'
import { useMailHistory } from 'waypost/react'
import { Heading, Problem, useAction } from './components.tsx'
import { Composer, Messages } from './posts.tsx'
import { person } from './team.ts'
import { Verification } from './verification.tsx'

const NOTES: Partial<Record<HistoryMessage['state'], string>> = {
  pending: 'Not delivered yet',
  sent: 'Sent',
  delivered: 'Delivered',
  failed: 'Not delivered',
  expired: 'Expired',
}

export type DirectMessages = ReturnType<typeof useDirectMessages>

export function useDirectMessages(waypost: Waypost | undefined) {
  const [history, { messages, error }] = useMailHistory(waypost, 'direct-messages')

  // A colleague's client can send anything.
  const all = messages?.filter(({ content }) => typeof content?.text === 'string')
  return { history, all, unread: all?.filter(({ state }) => state === 'unread') ?? [], error }
}

interface Props {
  waypost: Waypost
  messages: DirectMessages
  me: string
  userId: string
}

export function Conversation({ waypost, messages, me, userId }: Props) {
  const { history, all } = messages
  const { name } = person(userId)
  const shown = all
    ?.filter((message) => message.userId === userId)
    .map(({ id, isOwn, content: { text, photo }, sentAt, state }) => {
      const from = isOwn ? me : userId
      return { id, from, text, photo, sentAt: sentAt.getTime(), note: NOTES[state] }
    })

  const [send, { error }] = useAction(async (text: string, photo?: Attachment) =>
    history?.send({ text, photo }, { to: { userId } }),
  )

  useEffect(() => {
    history?.markRead(userId)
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
