// The page of a user who is signed in. It opens what must stay open in every view: the team's room,
// direct messages and transfers.
import type { LoggedInWaypost } from 'waypost'
import type { SharedDocument } from 'waypost/documents'
import { type HandleStatus, useRoom, useTransfers } from 'waypost/react'
import { Board } from './board.tsx'
import { Chat } from './chat.tsx'
import { Empty, Problem, useRoute } from './components.tsx'
import { Cursors } from './cursors.tsx'
import { Devices } from './devices.tsx'
import { DocumentView } from './document.tsx'
import { Files } from './files.tsx'
import { Conversation, useDirectMessages } from './messages.tsx'
import { Navigation, usePages } from './navigation.tsx'
import { ROOM } from './team.ts'

const device = matchMedia('(pointer: coarse)').matches ? 'phone' : 'computer'

interface Props {
  /** Undefined while the client starts. Only the board can be shown until then. */
  waypost: LoggedInWaypost | undefined
  /** The room's document. */
  team: SharedDocument | undefined
  teamStatus: HandleStatus
  notice: string
  onNotice(text: string): void
}

export function Workspace({ waypost, team, teamStatus, notice, onNotice }: Props) {
  const { view, target } = useRoute()
  const [room, roomStatus] = useRoom(waypost, ROOM, { presence: { device } })
  const isTeamView = view === 'board' || view === 'chat'

  const documents = usePages(waypost)
  const messages = useDirectMessages(waypost)
  const [transfers, sendFile] = useTransfers(room?.channel('files'))
  const offers = transfers.filter(({ from, state }) => from && state === 'offered').length

  const failed = [roomStatus, teamStatus].find(({ state }) => state === 'closed')

  return (
    <div className="workspace">
      {waypost && (
        <Navigation
          waypost={waypost}
          me={waypost.userId}
          room={room}
          state={roomStatus.state}
          documents={documents}
          unread={messages.unread}
          offers={offers}
        />
      )}
      <main>
        {notice && (
          <p className="notice row wrap" role="status">
            <span className="grow">{notice}</span>
            <button type="button" onClick={() => onNotice('')}>
              OK
            </button>
          </p>
        )}
        <Problem error={failed?.error ?? (isTeamView ? teamStatus.error : undefined)}>
          {failed && (
            <button type="button" onClick={failed.retry}>
              Try again
            </button>
          )}
        </Problem>

        {isTeamView && !team && !failed && <Empty icon={view}>Loading…</Empty>}
        {view === 'board' && team && <Board waypost={waypost} team={team} />}
        {view === 'chat' && waypost && team && (
          <Chat waypost={waypost} room={room} team={team} me={waypost.userId} />
        )}
        {view === 'document' && waypost && (
          <DocumentView
            key={target}
            waypost={waypost}
            nameOrUrl={target}
            title={documents.titleOf(target)}
            me={waypost.userId}
          />
        )}
        {view === 'messages' && waypost && (
          <Conversation
            key={target}
            waypost={waypost}
            messages={messages}
            me={waypost.userId}
            userId={target}
          />
        )}
        {view === 'files' && <Files room={room} transfers={transfers} sendFile={sendFile} />}
        {view === 'devices' && waypost && <Devices waypost={waypost} onNotice={onNotice} />}
      </main>
      <Cursors room={room} />
    </div>
  )
}
