/* A preloaded library that sends a node's connections to port FROM to port TO of the same loopback address, where a
 * proxy listens. Only this node's links are then delayed or cut, without privileges. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_in detour;
    if (length == sizeof detour && address->sa_family == AF_INET) {
        detour = *(const struct sockaddr_in *)address;
        if (ntohs(detour.sin_port) == FROM && ntohl(detour.sin_addr.s_addr) >> 24 == 127) {
            detour.sin_port = htons(TO);
            return syscall(SYS_connect, socket, &detour, length);
        }
    }
    return syscall(SYS_connect, socket, address, length);
}
