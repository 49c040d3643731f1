// The top bar and the sidebar, which is a menu on a phone.
import { type ReactNode, useState } from 'react'
import type { HandleState, Room } from 'waypost'
import type { ListedDocument, SharedDocument } from 'waypost/documents'
import {
  type HookError,
  useFeed,
  usePeople,
  usePrivateDocument,
  useValue,
  useWaypost,
} from 'waypost/react'
import { STATUS } from '../shared/ui.ts'
import { Avatar, hrefOf, Icon, Problem, useAction, useRoute } from './components.tsx'
import { FEED, Unread } from './feed.tsx'
import type { Conversation } from './messages.tsx'
import { person } from './team.ts'

type View = 'board' | 'chat' | 'files' | 'devices' | 'document' | 'messages'

interface Props {
  me: string
  room: Room
  /** The room's document. */
  team: SharedDocument | undefined
  documents: ReturnType<typeof listPages> & { error: HookError | undefined }
  conversations: readonly Conversation[]
  /** The number of files that wait to be accepted. */
  offers: number
}

export function Navigation({ me, room, team, documents, conversations, offers }: Props) {
  const { view, target } = useRoute()
  const [isMenuOpen, setMenuOpen] = useState(false)

  const link = (label: ReactNode, to: View, toTarget = '', badge?: ReactNode) => (
    <a
      key={to + toTarget}
      className="row"
      href={hrefOf(to, toTarget)}
      aria-current={view === to && target === toTarget ? 'page' : undefined}
      onClick={() => setMenuOpen(false)}
    >
      {to !== 'messages' && <Icon name={to} />}
      <span className="grow row">{label}</span>
      {badge}
    </a>
  )

  return (
    <>
      <header className="bar">
        <button
          type="button"
          className="menu quiet"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          <span role="img" aria-label="Menu" className="row">
            <Icon name="menu" />
          </span>
          <span className="badge">New</span>
        </button>
        <b className="brand">Workspace</b>
        <ConnectionStatus state={room.state} />
        <People room={room} me={me} />
        <Unapproved room={room} />
      </header>
      <nav aria-label="Workspace">
        {link('Board', 'board')}
        {link('Team chat', 'chat', '', <UnreadChat team={team} isOpen={view === 'chat'} />)}
        {link('Files', 'files', '', offers > 0 && <span className="badge">{offers} new</span>)}
        {link('Your devices', 'devices')}
        <DocumentLinks {...documents} link={link} onCreated={() => setMenuOpen(false)} />
        <h2>Direct messages</h2>
        {conversations.map((each) =>
          link(
            <Teammate room={room} userId={each.userId} />,
            'messages',
            each.target,
            <UnreadMessages {...each} isOpen={view === 'messages' && target === each.target} />,
          ),
        )}
        <Account me={me} />
      </nav>
    </>
  )
}

function UnreadChat({ team, isOpen }: Pick<Props, 'team'> & { isOpen: boolean }) {
  const feed = useFeed(team, FEED, { pageSize: 0 })
  return <Unread parent={team} id="team" count={feed?.count ?? 0} isOpen={isOpen} />
}

/** Only the conversation that the user is looking at is open, so any number take two sockets. */
function UnreadMessages({ nameOrUrl, listed, isOpen }: Conversation & { isOpen: boolean }) {
  const shared = usePrivateDocument(isOpen ? nameOrUrl : undefined, { suspend: false })
  const count = listed?.newestPost?.number ?? 0

  return listed && <Unread parent={shared} id={listed.id} count={count} isOpen={isOpen} />
}

function Account({ me }: { me: string }) {
  const waypost = useWaypost()
  const [signOut, { isPending, error }] = useAction((discardUnsent: boolean) =>
    waypost.signOut({ discardUnsent }),
  )

  return (
    <footer className="stack">
      <Problem error={error} />
      {error?.code === 'unsent-work' && (
        <button type="button" onClick={() => signOut(true)}>
          Discard it and sign out
        </button>
      )}
      <div className="row">
        <Avatar userId={me} />
        <b className="grow">{person(me).name}</b>
        <button type="button" className="quiet" disabled={isPending} onClick={() => signOut(false)}>
          {isPending ? 'Signing out…' : 'Sign out'}
        </button>
      </div>
    </footer>
  )
}

function ConnectionStatus({ state }: { state: HandleState }) {
  return (
    <span role="status" className={`status ${state}`}>
      {STATUS[state]}
    </span>
  )
}

function People({ room, me }: { room: Room; me: string }) {
  const userIds = [me, ...usePeople(room).keys()]
  return (
    <div className="people">
      {userIds.map((userId) => (
        <Avatar key={userId} userId={userId} />
      ))}
      <small>{userIds.length} here</small>
    </div>
  )
}

/** Somebody whose new key we have not approved is not a peer, but can still read the board. */
function Unapproved({ room }: { room: Room }) {
  const names = useValue(room, 'unapproved', ({ unapproved }) =>
    [...new Set(unapproved.map(({ userId = '' }) => person(userId).name))].join(', '),
  )
  return names ? <small role="status">Here with an unapproved key: {names}</small> : null
}

function Teammate({ room, userId }: { room: Room; userId: string }) {
  const isOnline = usePeople(room).get(userId)?.state === 'connected'

  return (
    <>
      <Avatar userId={userId} isOnline={isOnline} /> {person(userId).name}{' '}
      {isOnline && <small>online</small>}
    </>
  )
}

/** With this prefix, no title that a user chooses can name one of the app's other documents. */
const PAGE = 'pages/'

export function listPages(documents: readonly ListedDocument[]) {
  const pages = documents
    .flatMap(({ name, url, sharedBy }) =>
      // A name opens one of our own documents, so we open those of other people by their URL.
      name?.startsWith(PAGE)
        ? { title: name.slice(PAGE.length), target: sharedBy ? url : name, sharedBy }
        : [],
    )
    .sort((a, b) => a.title.localeCompare(b.title))

  const titleOf = (target: string) =>
    target.startsWith(PAGE)
      ? target.slice(PAGE.length)
      : (pages.find((page) => page.target === target)?.title ?? 'Document')

  return { pages, titleOf }
}

function DocumentLinks({
  pages,
  error,
  link,
  onCreated,
}: Props['documents'] & {
  link(label: ReactNode, view: View, target: string): ReactNode
  onCreated(): void
}) {
  const create = (form: FormData) => {
    location.hash = hrefOf('document', PAGE + form.get('title'))
    onCreated()
  }

  return (
    <>
      <h2>Private documents</h2>
      {pages.map(({ title, target, sharedBy }) =>
        link(
          <span className="grow">
            {title} {sharedBy && <small>from {person(sharedBy).name}</small>}
          </span>,
          'document',
          target,
        ),
      )}
      <Problem error={error?.code === 'edge-unreachable' ? undefined : error} />
      <form className="row" action={create}>
        <input
          name="title"
          className="grow"
          aria-label="New document"
          placeholder="New document"
          autoComplete="off"
          maxLength={60}
          required
        />
        <button type="submit" className="quiet" aria-label="Add">
          <Icon name="add" />
        </button>
      </form>
    </>
  )
}
