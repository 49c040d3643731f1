// The team's board. Its cards are in the room's document, which everyone who may enter the room can
// edit, and so can the bot in worker.ts. A card's photo is an attachment of that document.
import { useState } from 'react'
import type { SharedDocument } from 'waypost/documents'
import { useContent } from 'waypost/react'
import { Avatar, Heading, Icon, Problem, post, useAction } from './components.tsx'
import { Composer, Photo } from './posts.tsx'
import { type Card, person } from './team.ts'

const COLUMNS = [
  { id: 'todo', title: 'To do', action: 'Start', next: 'doing' },
  { id: 'doing', title: 'Doing', action: 'Finish', next: 'done' },
  { id: 'done', title: 'Done', action: 'Reopen', next: 'todo' },
] as const

interface Props {
  /** Undefined while the client starts. */
  me: string | undefined
  /** The room's document. */
  team: SharedDocument
}

export function Board({ team, me }: Props) {
  const stored = team.doc.getMap<Card>('cards')
  const cards = useContent(team, () =>
    [...stored.values()].sort((a, b) => a.createdAt - b.createdAt),
  )

  // A moved card is a new element, so we give the keyboard's focus back to it.
  const [movedId, setMovedId] = useState<string>()

  const add = async (text: string, file?: File) => {
    if (me !== undefined) {
      const photo = file && (await team.attach(file))
      const id = crypto.randomUUID()
      stored.set(id, {
        id,
        text,
        photo,
        column: 'todo',
        from: me,
        createdAt: Date.now(),
      })
    }
  }

  const move = (card: Card, column: Card['column']) => {
    stored.set(card.id, { ...card, column })
    setMovedId(card.id)
  }

  const [remove, removing] = useAction(async ({ id, photo }: Card) => {
    // The edge cannot see which photos are still in use, so we tell it.
    if (photo) {
      await team.detach(photo)
    }

    stored.delete(id)
  })

  return (
    <>
      <BoardHeading team={team} />
      <Composer label="New card" submitLabel="Add card" disabled={me === undefined} onSend={add} />
      <Problem error={removing.error} />
      <div className="board">
        {COLUMNS.map(({ id, title, action, next }) => (
          <section key={id} className="stack" aria-label={title}>
            <h2>{title}</h2>
            <ul className="stack">
              {cards
                .filter(({ column }) => column === id)
                .map((card) => (
                  <CardView
                    key={card.id}
                    card={card}
                    action={action}
                    wasMoved={card.id === movedId}
                    onMove={() => move(card, next)}
                    onDelete={() => remove(card)}
                  />
                ))}
            </ul>
          </section>
        ))}
      </div>
    </>
  )
}

function BoardHeading({ team }: { team: SharedDocument }) {
  const [askBot, { isPending, error }] = useAction(async () => {
    // The bot reads what the edge has stored, so our latest edits must be there first.
    await team.sync()
    await post('/api/bot')
  })

  const button = (
    <button type="button" disabled={isPending} onClick={() => askBot()}>
      Ask the bot for a stand-up
    </button>
  )

  return (
    <>
      <Heading title="Board" action={button}>
        Everyone in the team can edit it, even offline.
      </Heading>
      <Problem error={error} />
    </>
  )
}

interface CardProps {
  card: Card
  /** The label of the button that moves the card to the next column. */
  action: string
  wasMoved: boolean
  onMove(): void
  onDelete(): void
}

function CardView({ card, action, wasMoved, onMove, onDelete }: CardProps) {
  return (
    <li className="card stack" data-anchor={card.id}>
      {card.photo && <Photo photo={card.photo} />}
      {card.text && <p>{card.text}</p>}
      <div className="row">
        <Avatar userId={card.from} />
        <small className="grow">{person(card.from).name}</small>
        <button type="button" ref={wasMoved ? focusIfLost : undefined} onClick={onMove}>
          {action}
        </button>
        <button type="button" className="quiet" aria-label="Delete" onClick={onDelete}>
          <Icon name="close" />
        </button>
      </div>
    </li>
  )
}

function focusIfLost(element: HTMLElement | null) {
  if (document.activeElement === document.body) {
    element?.focus()
  }
}
