// What the lobby pages of all libraries share: they list the names of everyone else in a room.

declare global {
  /** When the list was complete, in milliseconds since the navigation began. */
  var sawEveryone: Promise<number>
}

type Show = (names: readonly unknown[]) => void

export function run(enter: (room: string, show: Show) => Promise<void>): void {
  const { room = '', members } = Object.fromEntries(new URLSearchParams(location.search))

  globalThis.sawEveryone = new Promise((resolve, reject) => {
    const show: Show = (names) => {
      // An earlier newcomer may still be listed, and must not count.
      const known = names.filter((name) => String(name).startsWith('Member'))
      if (known.length === Number(members)) {
        resolve(performance.now())
      }
    }

    enter(room, show).catch(reject)
  })
}
