// The shares of a route.
import type { Place, Route } from "../api/types";
import { ratio } from "./numbers";

/** Shares are what control has decided. Once requests are declined, only the measured rates say where they go. */
export function withMeasuredShares({ places, rps }: Route): Place[] {
  if (!places.some((place) => place.spilled_rps > 0)) return places;
  return places.map((place) => ({ ...place, share: ratio(place.rps, rps) ?? 0 }));
}
