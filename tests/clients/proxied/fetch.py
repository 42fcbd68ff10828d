"""Requests each URL with the key in KEY, by three libraries that know nothing of Keyward."""

import os
import sys
import urllib.request

import httpx
import requests

headers = {"Authorization": f"Bearer {os.environ['KEY']}"}
for url in sys.argv[1:]:
    print("urllib", urllib.request.urlopen(urllib.request.Request(url, headers=headers)).read().decode())
    print("requests", requests.get(url, headers=headers).text)
    print("httpx", httpx.get(url, headers=headers).text)
