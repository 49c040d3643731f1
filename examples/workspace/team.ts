// What the page and the server both know. A real application has its people in a database.
import type { Attachment } from 'waypost/attachments'

export const TEAM = [
  { id: 'ada', name: 'Ada', color: '#6741d9' },
  { id: 'bob', name: 'Bob', color: '#087f5b' },
  { id: 'cy', name: 'Cy', color: '#c2410c' },
]

export const BOT = { id: 'bot', name: 'Bot', color: '#1971c2' }

export function person(userId: string | undefined) {
  const known = [...TEAM, BOT].find(({ id }) => id === userId)
  return known ?? { id: userId, name: userId ?? 'Someone', color: '#5c5c6c' }
}

/** The team meets in this room, whose document holds the board. The chat is one of its feeds. */
export const ROOM = 'team'

/** An entry of the map 'cards' in the room's document. */
export interface Card {
  readonly id: string
  readonly text: string
  readonly column: 'todo' | 'doing' | 'done'
  /** Everyone in the team can edit the document, so this name is not verified. */
  readonly from: string
  readonly createdAt: number
  readonly photo?: Attachment | undefined
}

export const FIRST_CARDS: readonly Pick<Card, 'text' | 'column' | 'from'>[] = [
  {
    column: 'todo',
    from: 'cy',
    text: 'Sign in as a colleague in a private window, and move a card',
  },
  { column: 'todo', from: 'bob', text: 'Go offline, add a card, and come back' },
  { column: 'doing', from: 'ada', text: 'Plan the launch in a shared document' },
  { column: 'doing', from: 'bob', text: 'Collect questions from the pilot' },
  { column: 'done', from: 'cy', text: 'Choose a name' },
]
