// The messages between a compute worker (worker.ts) and the main thread (worker-pool.ts). The field
// `waypost` gives the kind of each, and distinguishes them from the application's own messages.

/** Asks the worker to run the task with this name. `data` is its input, as CBOR. */
export interface TaskRequest {
  readonly waypost: 'task'
  readonly name: string
  readonly data: Uint8Array
}

export type WorkerMessage =
  /** The worker has loaded its script, which offers the tasks with these names. */
  | { readonly waypost: 'serving'; readonly names: readonly string[] }
  /** `data` is the task's result, as CBOR. */
  | { readonly waypost: 'done'; readonly data: Uint8Array }
  | { readonly waypost: 'threw'; readonly message: string; readonly stack: string | undefined }
