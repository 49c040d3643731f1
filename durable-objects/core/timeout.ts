// Limits how long an object waits for an answer. No timer remains that would keep the object awake.

/** Rejects if the answer is late. */
export function rejectIfLate<T>(answer: Promise<T>, ms: number): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(`no answer within ${ms} ms`)), ms)
    answer.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}
