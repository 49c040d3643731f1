// The people of this workspace. A real application gets them from its own database.

export const TEAM = [
  { id: 'ada', name: 'Ada', color: '#6741d9' },
  { id: 'bob', name: 'Bob', color: '#087f5b' },
  { id: 'cy', name: 'Cy', color: '#c2410c' },
]

export function person(userId: string | undefined) {
  return (
    TEAM.find(({ id }) => id === userId) ?? {
      id: userId,
      name: userId ?? 'Someone',
      color: '#5c5c6c',
    }
  )
}

/** What the server tells the page at sign-in. */
export interface Login {
  readonly userId: string
  /** Opens the document that holds the team chat. */
  readonly chatPassword: string
}

/**
 * What each tab shows to the others in the team's room. Who the user is comes from the token
 * instead, so nobody can fake it.
 */
export interface Presence {
  readonly device: string
  readonly isTyping: boolean
  readonly cursor: { readonly anchor: string; readonly x: number; readonly y: number } | null
}
