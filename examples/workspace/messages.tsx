// Direct messages. They are mail, so they wait for a user who is offline or has never signed in.
//
// Their history is the same on each of the user's devices. It has no forward secrecy: whoever gets
// the user's keys can read it, and that includes our server.
import type { Waypost } from 'waypost'
import type { HistoryMessage } from 'waypost/documents'
import { useConversation, useMailHistory } from 'waypost/react'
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
  const [history, { unread, error }] = useMailHistory(waypost, 'direct-messages')
  return { history, unread, error }
}

interface Props {
  waypost: Waypost
  messages: DirectMessages
  me: string
  userId: string
}

export function Conversation({ waypost, messages, me, userId }: Props) {
  const { history } = messages
  const { name } = person(userId)

  // A colleague's client can send anything.
  const shown = useConversation(history, userId)
    .filter(({ content }) => typeof content?.text === 'string')
    .map(({ id, isOwn, content: { text, photo }, sentAt, state, error }) => {
      const from = isOwn ? me : userId
      const note = error ? `${NOTES.failed}: ${error.message}` : NOTES[state]
      return { id, from, text, photo, sentAt: sentAt.getTime(), note }
    })

  const [send, { error }] = useAction(async (text: string, photo?: File) =>
    history?.send({ text, photo }, { to: { userId } }),
  )

  return (
    <>
      <Heading title={name}>
        Messages wait up to a week for {name}, even before the first sign-in.
      </Heading>
      <Verification waypost={waypost} userId={userId} />
      <Messages
        waypost={waypost}
        messages={history && shown}
        empty={`This is the start of your conversation with ${name}.`}
      />
      <Problem error={error ?? messages.error} />
      <Composer label={`Message ${name}`} disabled={!history} takesPhotos onSend={send} />
    </>
  )
}
