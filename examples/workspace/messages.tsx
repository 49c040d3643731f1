// Direct messages. They are mail, so they wait for a user who is offline or has never signed in.
//
// Their history is the same on each of the user's devices. It has no forward secrecy: whoever gets
// the user's keys can read it, and that includes our server.
import type { Channels } from 'waypost'
import type { HistoryMessage, MailHistory } from 'waypost/experimental/mail-history'
import { useConversation } from 'waypost/experimental/react'
import { usePrivateDocument } from 'waypost/react'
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

interface Props {
  history: MailHistory<Channels['direct-messages']> | undefined
  me: string
  userId: string
}

export function Conversation({ history, me, userId }: Props) {
  const { name } = person(userId)

  // A colleague's client can send anything.
  const shown = useConversation(history, userId)
    .filter(({ content }) => typeof content?.text === 'string')
    .map(({ id, isOwn, content: { text, photo }, sentAt, state, error }) => {
      const from = isOwn ? me : userId
      const note = error ? `${NOTES.failed}: ${error.message}` : NOTES[state]
      return { id, from, text, photo, sentAt: sentAt.getTime(), note }
    })

  // A message carries only a reference to its photo, which lasts as long as this document.
  const sentPhotos = usePrivateDocument('sent-photos', { listed: false, suspend: false })
  const [send, { error }] = useAction(async (text: string, file?: File) => {
    const photo = file && (await sentPhotos?.attach(file))
    await history?.send({ text, photo }, { to: { userId } })
  })

  return (
    <>
      <Heading title={name}>
        Messages wait up to a week for {name}, even before the first sign-in.
      </Heading>
      <Verification userId={userId} />
      <Messages
        messages={history && shown}
        empty={`This is the start of your conversation with ${name}.`}
      />
      <Problem error={error ?? history?.error ?? sentPhotos?.error} />
      <Composer
        label={`Message ${name}`}
        disabled={!history || !sentPhotos}
        takesPhotos
        onSend={send}
      />
    </>
  )
}
