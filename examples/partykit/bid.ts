// The messages between the page and the auction server.

export interface Bid {
  readonly name: string
  readonly amount: number
}

/** What the server sends to a new bidder, and after each bid. */
export interface Standing {
  readonly highest: Bid
  readonly isRefused?: boolean
}

/** Returns undefined unless the message is a valid bid. */
export function parseBid(message: unknown): Bid | undefined {
  try {
    const { name, amount } = JSON.parse(String(message))
    const isValid = typeof name === 'string' && name.length <= 40 && Number.isSafeInteger(amount)
    return isValid ? { name, amount } : undefined
  } catch {
    return undefined
  }
}
