// The page of a user who is signed in. It opens what must stay open in every view: the team's room
// with its document, the list of documents, and transfers.
import { useState } from 'react'
import {
  useDocument,
  useDocuments,
  useRetry,
  useRoom,
  useTransfers,
  useWaypost,
} from 'waypost/react'
import { Board } from './board.tsx'
import { Chat } from './chat.tsx'
import { Empty, Problem, useRoute } from './components.tsx'
import { Cursors } from './cursors.tsx'
import { Devices } from './devices.tsx'
import { DocumentView } from './document.tsx'
import { Files } from './files.tsx'
import { DirectMessages, listConversations } from './messages.tsx'
import { listPages, Navigation } from './navigation.tsx'
import { ROOM } from './team.ts'

const device = matchMedia('(pointer: coarse)').matches ? 'phone' : 'computer'

export function Workspace() {
  const { view, target } = useRoute()
  const isTeamView = view === 'board' || view === 'chat'

  // The user is unknown while the client starts. This device's copy of the board shows even then.
  const { userId: me, error: clientError } = useWaypost()
  const room = useRoom(ROOM, { presence: { device } })
  const team = useDocument(room, { suspend: false })
  const hasContent = team !== undefined && team.state !== 'loading'

  const [listed, { error: listError }] = useDocuments()
  const documents = { ...listPages(listed ?? []), error: listError }
  const conversations = listed && me ? listConversations(listed, me) : []
  const conversation = conversations.find((each) => each.target === target)

  const [transfers, sendFile] = useTransfers(room.channel('files'))
  const offers = transfers.filter(({ from, state }) => from && state === 'offered').length

  const [notice, setNotice] = useState('')
  const failed = [room, team].find((handle) => handle?.state === 'closed')
  const retry = useRetry()

  if (me === undefined && !hasContent) {
    return (
      <main className="welcome card stack">
        <h1>Connecting…</h1>
        <Problem error={clientError} />
      </main>
    )
  }

  return (
    <div className="workspace">
      {me && (
        <Navigation
          me={me}
          room={room}
          team={team}
          documents={documents}
          conversations={conversations}
          offers={offers}
        />
      )}
      <main>
        {notice && (
          <p className="notice row wrap" role="status">
            <span className="grow">{notice}</span>
            <button type="button" onClick={() => setNotice('')}>
              OK
            </button>
          </p>
        )}
        <Problem error={failed?.error ?? (isTeamView ? team?.error : undefined)}>
          {failed && (
            <button type="button" onClick={retry}>
              Try again
            </button>
          )}
        </Problem>

        {isTeamView && !hasContent && <Empty icon={view}>Loading…</Empty>}
        {view === 'board' && hasContent && !failed && <Board team={team} me={me} />}
        {view === 'chat' && hasContent && !failed && me && <Chat room={room} team={team} me={me} />}
        {view === 'document' && me && (
          <DocumentView key={target} nameOrUrl={target} title={documents.titleOf(target)} me={me} />
        )}
        {view === 'messages' && conversation && <DirectMessages key={target} {...conversation} />}
        {view === 'files' && <Files room={room} transfers={transfers} sendFile={sendFile} />}
        {view === 'devices' && me && <Devices onNotice={setNotice} />}
      </main>
      <Cursors room={room} />
    </div>
  )
}
