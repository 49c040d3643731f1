// What a room of 100 or more members may cost, both in the simulator and with real clients.

/** Long enough for the features that start some seconds after a join. */
export const SETTLE_MS = 10_000
/** Long enough for the room key to change after a leave. */
export const LEAVE_MS = 35_000

/** All but the newcomer's are per member. */
export const GOALS = {
  filling: { pairKeys: 3, messages: 13 },
  newcomer: (members: number) => ({ pairKeys: 2, bytes: 20_000 + 350 * members }),
  leave: { messages: 6 },
  restart: { messages: 4 },
}

export interface Traffic {
  /** A link has two, one for each direction. */
  readonly pairKeys: number
  /** WebSocket messages to the edge, without pings. */
  readonly messages: number
  readonly bytes: number
}

export function trafficPerMember(before: Traffic, after: Traffic, members: number): Traffic {
  const perMember = (name: keyof Traffic) =>
    Number(((after[name] - before[name]) / members).toFixed(2))

  return {
    pairKeys: perMember('pairKeys'),
    messages: perMember('messages'),
    bytes: Math.round(perMember('bytes')),
  }
}

/** Returns a function that prints a result, and adds a fault for each limit that it exceeds. */
export function goalChecker(faults: string[], print: (line: string) => void) {
  return <Result extends object>(what: string, result: Result, limits: Partial<Result>) => {
    print(`${what}: ${JSON.stringify(result)}`)

    for (const [name, limit] of Object.entries<number>(limits as Record<string, number>)) {
      const value = result[name as keyof Result] as number
      if (value > limit) {
        faults.push(`${what}: ${value} ${name}, but the goal is ${limit}`)
      }
    }
  }
}
