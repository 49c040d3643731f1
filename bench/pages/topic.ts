// What the topic pages of all libraries share. A page can have several subscribers, each with a
// client of its own.

export type Publish = (text: string) => unknown
export type Subscribe = (onMessage: (text: string) => void) => Promise<Publish>

declare global {
  var addSubscriber: () => Promise<void>
  /** Has the page's newest subscriber publish a message of this length, which states the time. */
  var publishTime: (length: number) => Promise<void>
  /** How long each message has taken to reach one of the page's subscribers. */
  var deliveryTimesMs: number[]
}

const nowMs = () => performance.timeOrigin + performance.now()

export function run(subscribe: Subscribe): void {
  globalThis.deliveryTimesMs = []
  globalThis.addSubscriber = async () => {
    const publish = await subscribe((text) => deliveryTimesMs.push(nowMs() - Number(text)))

    globalThis.publishTime = async (length) => {
      await publish(String(nowMs()).padEnd(length))
    }
  }
}
