// The page of a user who is signed in. It opens what must stay open in every view: the team's room,
// the chat, direct messages and transfers.
import { type ReactNode, useState } from 'react'
import type { HandleState, Room, Waypost } from 'waypost'
import {
  useDocument,
  useDocuments,
  usePeers,
  useRoom,
  useStatus,
  useTransfers,
} from 'waypost/react'
import { STATUS } from '../shared/ui.ts'
import { Chat } from './chat.tsx'
import { type ActionState, Avatar, hrefOf, Icon, Problem, useRoute } from './components.tsx'
import { Cursors } from './cursors.tsx'
import { Devices } from './devices.tsx'
import { DocumentView } from './document.tsx'
import { Files } from './files.tsx'
import { Conversation, useDirectMessages } from './messages.tsx'
import { type Login, type Presence, person, TEAM } from './team.ts'

const device = matchMedia('(pointer: coarse)').matches ? 'phone' : 'computer'

type View = 'chat' | 'files' | 'devices' | 'document' | 'messages'

interface Props {
  waypost: Waypost
  login: Login
  signOut(discardUnsent: boolean): void
  signingOut: ActionState
}

export function Workspace(props: Props) {
  const { waypost, login, signOut, signingOut } = props
  const { view, target } = useRoute()
  const [room, { state, error, retry }] = useRoom<Presence>(waypost, 'team', {
    presence: { device },
  })
  const [chat, chatStatus] = useDocument(waypost, 'chat', {
    password: login.chatPassword,
    listed: false,
  })
  const documents = usePages(waypost)
  const messages = useDirectMessages(waypost, login.userId)
  const [transfers, sendFile] = useTransfers(room?.channel('files'))
  const offers = transfers.filter(({ from, state }) => from && state === 'offered').length

  return (
    <div className="workspace">
      <Navigation
        {...props}
        room={room}
        state={state}
        documents={documents}
        messages={messages}
        offers={offers}
      />
      <main>
        <Problem error={signingOut.error}>
          <button type="button" className="danger" onClick={() => signOut(true)}>
            Sign out anyway
          </button>
        </Problem>
        <Problem error={state === 'closed' ? error : undefined}>
          <button type="button" onClick={retry}>
            Try again
          </button>
        </Problem>
        {view === 'chat' && <Chat room={room} chat={chat} status={chatStatus} me={login.userId} />}
        {view === 'document' && (
          <DocumentView
            key={target}
            waypost={waypost}
            nameOrUrl={target}
            title={documents.titleOf(target)}
            me={login.userId}
          />
        )}
        {view === 'messages' && <Conversation key={target} messages={messages} userId={target} />}
        {view === 'files' && <Files room={room} transfers={transfers} sendFile={sendFile} />}
        {view === 'devices' && <Devices waypost={waypost} />}
      </main>
      <Cursors room={room} />
    </div>
  )
}

interface NavigationProps extends Props {
  room: Room<Presence> | undefined
  state: HandleState
  documents: ReturnType<typeof usePages>
  messages: ReturnType<typeof useDirectMessages>
  /** The number of files that wait to be accepted. */
  offers: number
}

/** The top bar and the sidebar, which is a menu on a phone. */
function Navigation(props: NavigationProps) {
  const { waypost, login, signOut, signingOut, room, state, documents, messages, offers } = props
  const { view, target } = useRoute()
  const [isMenuOpen, setMenuOpen] = useState(false)

  const link = (label: ReactNode, to: View, toTarget = '', count = 0) => (
    <a
      key={to + toTarget}
      className="row"
      href={hrefOf(to, toTarget)}
      aria-current={view === to && target === toTarget ? 'page' : undefined}
      onClick={() => setMenuOpen(false)}
    >
      {to !== 'messages' && <Icon name={to} />}
      <span className="grow row">{label}</span>
      {count > 0 && <span className="badge">{count} new</span>}
    </a>
  )

  return (
    <>
      <header className="bar">
        <button
          type="button"
          className="menu quiet"
          aria-label="Menu"
          aria-expanded={isMenuOpen}
          onClick={() => setMenuOpen(!isMenuOpen)}
        >
          <Icon name="menu" />{' '}
          {offers + messages.unread() > 0 && (
            <span className="badge">{offers + messages.unread()}</span>
          )}
        </button>
        <b className="brand">Workspace</b>
        <ConnectionStatus waypost={waypost} state={state} />
        <People room={room} me={login.userId} />
      </header>
      <nav aria-label="Workspace">
        {link('Team chat', 'chat')}
        {link('Files', 'files', '', offers)}
        {link('Your devices', 'devices')}
        <DocumentLinks {...documents} link={link} onCreated={() => setMenuOpen(false)} />
        <h2>Direct messages</h2>
        {TEAM.filter(({ id }) => id !== login.userId).map(({ id }) =>
          link(<Teammate room={room} userId={id} />, 'messages', id, messages.unread(id)),
        )}
        <footer className="row">
          <Avatar userId={login.userId} />
          <b className="grow">{person(login.userId).name}</b>
          <button
            type="button"
            className="quiet"
            disabled={signingOut.isPending}
            onClick={() => {
              setMenuOpen(false)
              signOut(false)
            }}
          >
            {signingOut.isPending ? 'Signing out…' : 'Sign out'}
          </button>
        </footer>
      </nav>
    </>
  )
}

function ConnectionStatus({ waypost, state }: { waypost: Waypost; state: HandleState }) {
  const [unsent = 0] = useStatus(waypost, (status) => status.unsent)
  return (
    <span role="status" className={`status ${state}`}>
      {STATUS[state]}
      {state !== 'connected' && unsent > 0 && ` · ${unsent} unsent`}
    </span>
  )
}

function People({ room, me }: { room: Room<Presence> | undefined; me: string }) {
  const userIds = [...new Set([me, ...usePeers(room, (peer) => peer.userId)])]
  return (
    <div className="people">
      {userIds.map((userId) => (
        <Avatar key={userId} userId={userId} />
      ))}
      <small>{userIds.length} here</small>
    </div>
  )
}

function Teammate({ room, userId }: { room: Room<Presence> | undefined; userId: string }) {
  const isOnline = usePeers(
    room,
    (peer) => peer.userId === userId && peer.state === 'connected',
  ).includes(true)
  return (
    <>
      <Avatar userId={userId} isOnline={isOnline} /> {person(userId).name}{' '}
      {isOnline && <small>online</small>}
    </>
  )
}

/**
 * With this prefix, a page that a user calls 'direct-messages' does not open the history of that
 * name.
 */
const PAGE = 'pages/'

function usePages(waypost: Waypost) {
  const [documents = [], { error }] = useDocuments(waypost)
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
  return { pages, error, titleOf }
}

function DocumentLinks({
  pages,
  error,
  link,
  onCreated,
}: ReturnType<typeof usePages> & {
  link(label: ReactNode, view: View, target: string): ReactNode
  onCreated(): void
}) {
  const create = (form: FormData) => {
    location.hash = hrefOf('document', PAGE + form.get('title'))
    onCreated()
  }
  return (
    <>
      <h2>Documents</h2>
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
