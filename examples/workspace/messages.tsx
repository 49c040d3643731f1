// Direct messages. A conversation is a feed in a private document that two users share, so it is the
// same on all their devices, and waits for someone who has never signed in.
//
// Whoever gets a user's keys can read all of it, and that includes our server.
import { type ListedDocument, openPrivateDocument } from 'waypost/documents'
import { useContent, usePrivateDocument, useWaypost } from 'waypost/react'
import { Empty, Heading, Problem, useAction } from './components.tsx'
import { Messages } from './feed.tsx'
import { person, TEAM } from './team.ts'
import { useVerification, Verification } from './verification.tsx'

export interface Conversation {
  readonly userId: string
  /** Names the conversation in the page's address. */
  readonly target: string
  /** Its document. This is undefined until one of the two has started the conversation. */
  readonly nameOrUrl: string | undefined
  /** What the list of documents says about it, which is enough for its unread count. */
  readonly listed: ListedDocument | undefined
}

const nameFor = (recipient: string) => `dm/${recipient}`

/** Lists one for each colleague, or two if both users have started one at the same moment. */
export function listConversations(
  documents: readonly ListedDocument[],
  me: string,
): Conversation[] {
  return TEAM.filter(({ id }) => id !== me).flatMap(({ id: userId }) => {
    // Anyone can give a document any name, so only `sharedBy` says whom it comes from.
    const ours = documents.find(({ name, sharedBy }) => !sharedBy && name === nameFor(userId))
    const theirs = documents.find(
      ({ name, sharedBy }) => sharedBy === userId && name === nameFor(me),
    )

    const nameOrUrl = ours?.name ?? theirs?.url
    const first = { userId, target: userId, nameOrUrl, listed: ours ?? theirs }
    const second = theirs && { userId, target: theirs.id, nameOrUrl: theirs.url, listed: theirs }
    return ours && second ? [first, second] : [first]
  })
}

export function DirectMessages({ userId, nameOrUrl }: Conversation) {
  const { name } = person(userId)
  const waypost = useWaypost()
  const shared = usePrivateDocument(nameOrUrl, { suspend: false })

  // A member who replaces their key stays in the document, so it is up to us to pause.
  const verification = useVerification(userId)
  const isPaused = verification.user?.verification === 'changed'

  const [start, { isPending, error }] = useAction(async () => {
    const created = openPrivateDocument(waypost, nameFor(userId))
    try {
      await created.members.add({ userId }, 'write')
      created.doc.getMap('setup').set('shared', true)
    } finally {
      await created.close()
    }
  })

  // If sharing was interrupted, the document exists, but its creator has to try again.
  const isShared = useContent(shared, (doc) => doc.getMap('setup').has('shared'))
  const mustShare = shared?.role === 'admin' && shared.state !== 'loading' && !isShared
  const isStarted = nameOrUrl !== undefined && !mustShare && !isPending

  return (
    <>
      <Heading title={name}>Messages wait for {name}, even before the first sign-in.</Heading>
      <Verification {...verification} />
      <Problem error={error} />
      {isStarted && !isPaused && (
        <Messages
          parent={shared}
          label={`Message ${name}`}
          empty={`This is the start of your conversation with ${name}.`}
        />
      )}
      {!isStarted && (
        <Empty icon="chat">
          <button type="button" className="primary" disabled={isPending} onClick={() => start()}>
            Start a conversation
          </button>
        </Empty>
      )}
    </>
  )
}
