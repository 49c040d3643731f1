// Amounts of storage, in the two units that the budgets (machine.ts) count: written rows and bytes.

export interface Amount {
  /**
   * Written rows as Cloudflare counts them, including the writes needed to delete the data later.
   */
  readonly rows: number
  readonly bytes: number
}

export interface Cost extends Amount {
  /** How long the bytes are expected to stay in storage. */
  readonly retentionDays: number
}

export const NOTHING: Amount = { rows: 0, bytes: 0 }

export function plus(a: Amount, b: Amount): Amount {
  return { rows: a.rows + b.rows, bytes: a.bytes + b.bytes }
}

export function times({ rows, bytes }: Amount, factor: number): Amount {
  return { rows: rows * factor, bytes: bytes * factor }
}

/** Returns true if `budget` has enough rows and enough bytes for `amount`. */
export function covers(budget: Amount, amount: Amount): boolean {
  return budget.rows >= amount.rows && budget.bytes >= amount.bytes
}
