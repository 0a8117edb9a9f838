"""Runs the recipes of `docs/recipes.md` in several regions at once. The arguments are an address of each region.

It prints `running` once every recipe has done a step everywhere, and goes on until it reads a line. Then it prints
`stopped`, and waits for a second line, which says that the regions have caught up. At last it prints a line of JSON for
each recipe: its name, and its error or null.
"""

import json
import logging
import sys
import threading
import traceback

from checks import RECIPES, Recipe

PAUSE_SECONDS = 0.05
"""The pause between two steps of a recipe in one region."""


def work(recipe: Recipe, region: int, has_begun: threading.Barrier, is_over: threading.Event) -> None:
    recipe.try_step(region)
    has_begun.wait()
    while not is_over.wait(PAUSE_SECONDS):
        recipe.try_step(region)
    for _ in range(recipe.steps_min - recipe.steps[region]):
        recipe.try_step(region)


def main() -> None:
    logging.disable()
    addresses = sys.argv[1:]
    recipes = [recipe(addresses) for recipe in RECIPES]
    has_begun, is_over = threading.Barrier(len(recipes) * len(addresses) + 1), threading.Event()
    places = [(recipe, region, has_begun, is_over) for recipe in recipes for region in range(len(addresses))]
    threads = [threading.Thread(target=work, args=place, daemon=True) for place in places]
    for thread in threads:
        thread.start()
    has_begun.wait()
    print('running', flush=True)
    sys.stdin.readline()
    is_over.set()
    for thread in threads:
        thread.join()
    print('stopped', flush=True)
    sys.stdin.readline()
    for recipe in recipes:
        try:
            recipe.judge()
            error = None
        except Exception:
            error = traceback.format_exc()
        print(json.dumps([recipe.name, error]), flush=True)


main()
