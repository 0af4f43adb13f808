// Requests to control's API.

import type { ApiError } from "./types";

export const API = "/api/v1/";
/** Longer than control waits for a trace or for the federation. */
const TIMEOUT_MS = 30_000;

/** The status is 0 if there was no answer. */
export interface Failure extends ApiError {
  status: number;
}

export type Result<T> = { data: T; failure?: undefined } | { data?: undefined; failure: Failure };

export async function request<T>(method: "GET" | "POST" | "DELETE", path: string, body?: object): Promise<Result<T>> {
  try {
    const response = await fetch(API + path, {
      method,
      headers: body && { "Content-Type": "application/json" },
      body: body && JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (response.ok) return { data: (await response.json()) as T };
    // A proxy in between may answer with something else than JSON.
    const details = (await response.json().catch(() => ({}))) as Partial<Failure>;
    return {
      failure: {
        error: `the server answered with status ${response.status}`,
        remedy: "",
        ...details,
        status: response.status,
      },
    };
  } catch {
    return {
      failure: {
        status: 0,
        error: "the control plane does not answer",
        remedy: "open the dashboard of another cluster",
      },
    };
  }
}
